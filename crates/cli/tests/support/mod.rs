mod cluster;
mod process;
#[cfg(unix)]
mod terminal;

pub(crate) use cluster::{FakeCluster, OFFERS, Part, part};
pub(crate) use process::{
    Finished, Signal, file, finish, interrupt, klamm, klamm_with_input, signal, start, start_in,
    start_with_env, start_within,
};
#[cfg(unix)]
pub(crate) use terminal::{CTRL_C, ENTER, Terminal, on_screen, shell_status};
