//! The platforms that have release artifacts.

use std::env::consts::{ARCH, OS};
use std::fmt;
use std::str::FromStr;

/// Linux with glibc. A static musl binary could not load the Kerberos library.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    X86_64,
    Aarch64,
}

impl Target {
    pub(super) const ALL: [Self; 2] = [Self::X86_64, Self::Aarch64];

    pub(super) fn triple(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64-unknown-linux-gnu",
            Self::Aarch64 => "aarch64-unknown-linux-gnu",
        }
    }

    /// Whether this machine runs the target's binaries.
    pub(super) fn is_native(self) -> bool {
        OS == "linux" && ARCH == self.architecture()
    }

    pub(super) fn architecture(self) -> &'static str {
        self.triple().trim_end_matches("-unknown-linux-gnu")
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let matches = |target: &Self| name == target.architecture() || name == target.triple();
        Self::ALL.into_iter().find(matches).ok_or_else(|| {
            let known = Self::ALL.map(Self::architecture).join(" or ");
            format!("unsupported target {name}; choose {known}")
        })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.triple())
    }
}
