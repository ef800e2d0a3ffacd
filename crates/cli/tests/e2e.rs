//! End-to-end tests of the klamm binary's output and exit codes.

mod broker;
mod controller;
mod controller_check;
mod drill;
mod elect;
mod elect_degraded;
mod explain;
mod explain_documented;
mod explain_flags;
mod explain_inputs;
mod explain_logs;
mod explain_serve;
mod forecast;
mod full_disk;
#[cfg(target_os = "linux")]
mod guard;
mod history;
mod inputs;
mod interrupts;
mod leaders;
#[cfg(unix)]
mod leadership;
mod librdkafka;
mod logging;
mod manual;
mod misuse;
mod quorum;
mod server;
mod storage;
mod support;
#[cfg(unix)]
mod terminal;
mod trouble;
mod up;
mod up_control;
mod walk_through;
