/// Arguments of `format` that disable the features that klamm's brokers do not implement.
pub const KLAMM_LEVELS: &[&str] = &[
    "--feature",
    "share.version=0",
    "--feature",
    "streams.version=0",
];
