//! Connects `ureq` to OpenSSL.

use std::io::{self, Read, Write};
use std::{error, fmt};

use openssl::ssl::{self, SslStream};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, Transport,
    TransportAdapter,
};

use crate::TlsClient;

/// Performs the TLS handshake for `https` URLs. A failure that is not retriable is reported as
/// [`ureq::Error::Other`], which holds the `SecurityError`.
#[derive(Debug)]
pub(super) struct TlsConnector(pub(super) Option<TlsClient>);

impl<In: Transport> Connector<In> for TlsConnector {
    type Out = Either<In, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        chained: Option<In>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        // The connection to a proxy passes through here too, and is plaintext.
        let (tls, transport) = match (&self.0, chained) {
            (Some(tls), Some(transport)) if details.needs_tls() => (tls, transport),
            (_, chained) => return Ok(chained.map(Either::A)),
        };
        let transport: Box<dyn Transport> = Box::new(transport);
        let mut socket = TransportAdapter::new(transport, details.current_time.clone());
        socket.set_timeout(details.timeout);
        let host = details.uri.host().unwrap_or_default();
        let stream = match tls.connect_blocking(host.trim_matches(['[', ']']), socket) {
            Ok(stream) => stream,
            Err(error) if error.is_retriable() => {
                return Err(io::Error::other("the TLS handshake was interrupted").into());
            }
            Err(error) => return Err(ureq::Error::Other(Box::new(error))),
        };
        let config = details.config;
        let buffers = LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
        Ok(Some(Either::B(TlsTransport { stream, buffers })))
    }
}

pub(super) struct TlsTransport {
    stream: SslStream<TransportAdapter>,
    buffers: LazyBuffers,
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.get_mut().set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.get_mut().set_timeout(timeout);
        let count = match self.stream.read(self.buffers.input_append_buf()) {
            // Like Java, accept a close without close_notify. Truncation is still detected in a
            // body that has a length, and in JSON.
            Err(error)
                if error
                    .get_ref()
                    .is_some_and(|cause| is_unexpected_eof(cause)) =>
            {
                0
            }
            result => result?,
        };
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    fn is_open(&mut self) -> bool {
        // Connections are not reused.
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsTransport").finish_non_exhaustive()
    }
}

fn is_unexpected_eof(error: &(dyn error::Error + 'static)) -> bool {
    let stack = error.downcast_ref().and_then(ssl::Error::ssl_error);
    stack.is_some_and(|stack| {
        let mut reasons = stack.errors().iter().filter_map(|error| error.reason());
        reasons.any(|reason| reason.contains("unexpected eof"))
    })
}
