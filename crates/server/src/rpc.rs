//! The server side of the Kafka protocol, shared by controllers and brokers.
//!
//! A listener accepts connections within its limits and runs each on its own task. The connection
//! completes TLS and SASL, then passes each frame to the node's [`Service`], which looks the API up
//! in its route table and runs the handler. A connection handles one request at a time.

mod accounts;
mod authorizer;
mod client;
mod connection;
mod dispatch;
mod error_response;
mod handshake;
mod limits;
mod listener;
mod memory;
mod peer;
mod response;
mod sasl;
mod tokens;
mod write_timeout;

pub(crate) use accounts::{Account, AccountQuery};
pub(crate) use authorizer::{Access, Authorizer};
pub(crate) use client::Client;
pub(crate) use dispatch::{
    Authorization, RequestError, RequestLabel, RequestResult, ResponseFuture, Route, decode,
    dispatch, encode, encode_around, is_forwardable, respond,
};
pub(crate) use error_response::ErrorResponse;
pub(crate) use handshake::{NodeVersions, reject_sasl};
pub(crate) use limits::{Limits, ListenerRegistry};
pub(crate) use listener::{BoundListener, Origin, Service, listen};
pub(crate) use memory::RequestMemory;
pub(crate) use peer::{ConnectionId, Peer};
pub(crate) use response::{CHUNK_BYTES, ChunkFuture, FileRegion, Response};
pub(crate) use tokens::{created_token_in, describe_tokens};
