//! API and failure tests of an in-process controller and brokers, using real sockets, real
//! directories and klamm's clients.

mod authorization;
mod auto_creation;
mod backups;
mod combined;
mod crashes;
mod directories;
mod eligible;
mod features;
mod groups;
mod http;
mod idempotence;
mod load;
mod metadata;
mod records;
mod secured;
mod settings;
mod stops;
mod transactions;
mod versions;
