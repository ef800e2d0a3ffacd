//! Runs the HTTP client on bytes in memory, for fuzzing.

use std::io::{self, Cursor, Read};

use ureq::Agent;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};

use super::{Response, base_config};

/// Parses the HTTP response at the start of `bytes`, or returns `None` if it is incomplete or
/// malformed. `is_closed` means that the server closed the connection, which ends a body without a
/// declared length.
pub fn parse_response(bytes: &[u8], is_closed: bool) -> Option<Response> {
    let recording = Recording {
        bytes: Cursor::new(bytes.to_vec()),
        is_closed,
    };
    let agent = Agent::with_parts(base_config().build(), recording, DefaultResolver::default());
    // The address is never contacted.
    let response = agent.get("http://127.0.0.1").call();
    response.and_then(Response::read).ok()
}

#[derive(Clone, Debug)]
struct Recording {
    bytes: Cursor<Vec<u8>>,
    is_closed: bool,
}

impl Connector for Recording {
    type Out = Replay;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<Replay>, ureq::Error> {
        let config = details.config;
        Ok(Some(Replay {
            recording: self.clone(),
            buffers: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
        }))
    }
}

#[derive(Debug)]
struct Replay {
    recording: Recording,
    buffers: LazyBuffers,
}

impl Transport for Replay {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, _: usize, _: NextTimeout) -> Result<(), ureq::Error> {
        Ok(())
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, ureq::Error> {
        let count = self.recording.bytes.read(self.buffers.input_append_buf())?;
        if count == 0 && !self.recording.is_closed {
            return Err(io::Error::from(io::ErrorKind::WouldBlock).into());
        }
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    fn is_open(&mut self) -> bool {
        false
    }
}
