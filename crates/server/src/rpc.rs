//! The server side of the Kafka protocol, shared by controllers and brokers.
//!
//! A listener accepts connections within its limits and runs each on its own task. The connection reads
//! a frame and passes it to the node's [`Service`], which looks the API up in its route table and runs
//! the handler. Responses are written in request order.

mod client;
mod connection;
mod dispatch;
mod in_flight;
mod limits;
mod listener;
mod memory;
mod peer;
mod response;
mod write_timeout;

pub(crate) use client::{Client, allows};
pub(crate) use dispatch::{Answering, Api, Unserved, decode, encode, encode_around, without_sasl};
pub(crate) use limits::{Limits, Tallies};
pub(crate) use listener::{Bound, Order, Origin, Service, listen};
pub(crate) use memory::RequestMemory;
pub(crate) use peer::{ConnectionId, Peer};
pub(crate) use response::{Answer, Run};
