/// Resource limits for decoding one input into a tree of fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of nodes in the decoded tree; each takes about 300 bytes. At the limit,
    /// the remaining input is left undecoded and shown as a single node.
    pub nodes: usize,
    /// The maximum number of problems recorded.
    pub problems: usize,
    /// The maximum total size of decompressed data.
    pub decompressed_bytes: usize,
}

impl Default for Limits {
    /// Allows 2,000,000 tree nodes, 1,000 recorded problems and 64 MiB of decompressed data.
    fn default() -> Self {
        Self {
            nodes: 2_000_000,
            problems: 1_000,
            decompressed_bytes: 64 << 20,
        }
    }
}

/// Decoder options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether to show passwords, tokens and keys instead of masking them.
    pub show_secrets: bool,
    /// Resource limits.
    pub limits: Limits,
}
