//! Reconstructs leader and ISR changes and their causes from the metadata log, which it reads from
//! a [`directory`] or from a [`live`] controller.

mod brokers;
mod cause;
mod change;
mod collector;
pub(crate) mod directory;
mod events;
mod filter;
pub(crate) mod live;
mod min_isr;
mod outages;
mod range;
mod replay;
mod selection;
mod summary;

pub(crate) use brokers::BrokerOutage;
pub(crate) use cause::Cause;
pub(crate) use change::Change;
pub(crate) use events::{Event, EventKind};
pub(crate) use filter::Filter;
pub(crate) use outages::{Outages, Period};
pub(crate) use range::Coverage;
pub(crate) use replay::History;
pub(crate) use summary::{ControllerChanges, IsrDepartures, Summary};
