//! Connections for the Kafka protocol: addresses, framing, pipelined requests and deadlines.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! - [`ServerAddress`]: a parsed `host:port`.
//! - [`Connector`]: opens streams. [`TcpConnector`] is plain TCP, and [`SecureConnector`] adds TLS
//!   and SASL.
//! - [`Connection`]: pipelined requests on one stream, each with a deadline.
//! - [`ServerVersions`]: the API versions that a server supports.
//! - [`FrameReader`] and [`write_segments`]: framing for clients and servers.
//! - [`NetError`]: the server, the cause, and whether the request may have been sent.

mod accept;
mod address;
mod connection;
mod connector;
mod error;
mod frame;
mod secure;
#[cfg(feature = "testing")]
pub mod testing;
mod versions;

pub use accept::accept_tls;
pub use address::{ParseAddressError, ServerAddress};
pub use connection::{Connection, ConnectionOptions, MAX_IN_FLIGHT_REQUESTS};
pub use connector::{Connector, TcpConnector, Transport};
pub use error::{Cause, NetError, seconds};
pub use frame::{DEFAULT_MAX_FRAME_BYTES, FrameError, FrameReader, OtherProtocol, write_segments};
pub use secure::SecureConnector;
pub use versions::{ServerVersions, VersionsError};
