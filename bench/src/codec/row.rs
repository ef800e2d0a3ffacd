/// One implementation of the operation that a row measures.
pub(crate) struct Side {
    /// The variant's label, if the library has more than one.
    pub(crate) how: &'static str,
    /// Runs the operation the given number of times.
    pub(crate) run: Box<dyn Fn(u64)>,
}

/// One operation on one message, by both libraries.
pub(crate) struct Row {
    /// The message's name.
    pub(crate) message: &'static str,
    /// `encode` or `decode`.
    pub(crate) operation: &'static str,
    /// The version that both libraries support.
    pub(crate) version: i16,
    /// Length of the encoded body, in bytes.
    pub(crate) len: usize,
    /// klamm's implementation.
    pub(crate) ours: Side,
    /// The peer's variants; the fastest counts.
    pub(crate) peer: Vec<Side>,
}

impl Row {
    pub(crate) fn name(&self) -> String {
        let Self {
            message,
            operation,
            version,
            ..
        } = self;
        format!("{message} v{version} {operation} {}", self.ours.how)
            .trim_end()
            .to_owned()
    }
}
