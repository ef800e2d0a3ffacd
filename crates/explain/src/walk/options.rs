/// Resource limits for decoding one tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of nodes, at about 300 bytes each. Further input becomes one unread node.
    pub nodes: usize,
    /// The maximum number of problems recorded.
    pub problems: usize,
    /// The maximum total size of decompressed data.
    pub decompressed_bytes: usize,
}

impl Default for Limits {
    /// 200,000 nodes, 1,000 problems, 64 MiB.
    fn default() -> Self {
        Self {
            nodes: 200_000,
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
