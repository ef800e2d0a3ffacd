//! The platforms that have release artifacts.

use std::env::consts::{ARCH, OS};
use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    X86_64,
    Aarch64,
    /// A static binary for x86-64, which cannot load the Kerberos library. It needs no allocator
    /// crate, because Zig replaces musl's slow `malloc` with its own.
    Musl,
    MacOs,
}

impl Target {
    const ALL: [Self; 4] = [Self::X86_64, Self::Aarch64, Self::Musl, Self::MacOs];

    /// The targets that this machine can build: those of its operating system.
    pub(super) fn buildable() -> Vec<Self> {
        Vec::from_iter(Self::ALL.into_iter().filter(|target| target.os() == OS))
    }

    pub(super) fn triple(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64-unknown-linux-gnu",
            Self::Aarch64 => "aarch64-unknown-linux-gnu",
            Self::Musl => "x86_64-unknown-linux-musl",
            Self::MacOs => "aarch64-apple-darwin",
        }
    }

    /// Whether this machine runs the target's binaries.
    pub(super) fn is_native(self) -> bool {
        OS == self.os() && ARCH == self.architecture()
    }

    /// Only Linux targets are linked with Zig, and have systemd units.
    pub(super) fn is_linux(self) -> bool {
        self != Self::MacOs
    }

    /// Only these targets have jars.
    pub(super) fn uses_glibc(self) -> bool {
        matches!(self, Self::X86_64 | Self::Aarch64)
    }

    pub(super) fn architecture(self) -> &'static str {
        match self {
            Self::X86_64 | Self::Musl => "x86_64",
            Self::Aarch64 | Self::MacOs => "aarch64",
        }
    }

    pub(super) fn os(self) -> &'static str {
        if self.is_linux() { "linux" } else { "macos" }
    }

    /// The short name for `--target`.
    fn name(self) -> &'static str {
        match self {
            Self::X86_64 | Self::Aarch64 => self.architecture(),
            Self::Musl => "musl",
            Self::MacOs => self.os(),
        }
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let matches = |target: &Self| name == target.name() || name == target.triple();
        Self::ALL.into_iter().find(matches).ok_or_else(|| {
            let known = Self::ALL.map(Self::name).join(" or ");
            format!("unsupported target {name}; choose {known}")
        })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.triple())
    }
}
