//! `klamm explain --serve`: a local HTTP server for the protocol reference and the decoder.
//!
//! It listens only on loopback, checks `Host` to prevent DNS rebinding, and rejects cross-origin
//! form posts. All content is compiled in, so no request path reaches the file system.

mod form;
mod handler;

use std::net::Ipv4Addr;
use std::sync::Arc;

use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use klamm_protocol::Bytes;
use klamm_server::http::{self, HttpServer};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::connect::block_on;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::http::LIMITS;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::output::WriteError;

use super::run::{EarlyExit, Explain};
use handler::Server;

impl Explain<'_> {
    /// Serves HTTP requests until SIGINT, SIGTERM or SIGHUP.
    pub(super) fn serve(&self) -> Result<Exit, EarlyExit> {
        let (port, show_secrets) = (self.args.capture.port.unwrap_or(0), self.args.show_secrets);
        let bound = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let address = bound.and_then(|listener| {
            listener.set_nonblocking(true)?;
            let address = listener.local_addr()?;
            Ok((listener, address))
        });
        let (listener, address) = address.map_err(|error| {
            Problem::failure(format!("failed to listen on 127.0.0.1:{port}"))
                .because(error.to_string())
                .next("choose another --port, or omit it to use any free port")
        })?;
        let mut closed = None;
        let exit = block_on(async {
            let listener = TcpListener::from_std(listener).map_err(|error| {
                Problem::failure("failed to set up the HTTP listener").because(error.to_string())
            })?;
            let server = Arc::new(Server::new(address.port(), show_secrets));
            // Print the address only after installing the signal handlers: a script may signal at
            // once.
            let served = async {
                self.out.results(&format!("http://{address}/\n"))?;
                // There is no graceful shutdown: connections close when the process exits.
                let (_open, closing) = watch::channel(false);
                http::accept(listener, server, LIMITS, closing).await
            };
            match Interrupt::new().race(served).await {
                Ok(error) => {
                    let Err(error): Result<!, WriteError> = error;
                    closed = Some(error);
                    Ok(Exit::Failed)
                }
                Err(Interrupted(signal)) => Ok(Exit::Interrupted(signal)),
            }
        })?;
        closed.map_or(Ok(exit), |error| Err(error.into()))
    }
}

impl HttpServer for Server {
    async fn answer(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        self.handle(request).await
    }
}

#[cfg(test)]
mod tests;
