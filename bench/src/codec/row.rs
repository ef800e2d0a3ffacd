/// One way of doing what a row measures.
pub(crate) struct Side {
    /// How it is done, where a library has more than one way.
    pub(crate) how: &'static str,
    /// Does it, as often as asked.
    pub(crate) run: Box<dyn Fn(u64)>,
}

/// One operation on one message, by both libraries.
pub(crate) struct Row {
    /// The message's name.
    pub(crate) message: &'static str,
    /// `encode` or `decode`.
    pub(crate) operation: &'static str,
    /// The version that both know.
    pub(crate) version: i16,
    /// Length of the encoded body, in bytes.
    pub(crate) len: usize,
    /// klamm's way.
    pub(crate) ours: Side,
    /// The peer's ways; the fastest of them counts.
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
