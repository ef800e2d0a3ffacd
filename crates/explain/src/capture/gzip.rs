//! Decompresses a capture that is gzipped, and passes any other through.

use std::io::Write;

use flate2::write::MultiGzDecoder;

use super::FileError;

/// The first byte of gzip's magic number, with which no pcap or pcapng file begins.
const GZIP: u8 = 0x1f;

type Consumer<'a> = dyn FnMut(&[u8]) -> Result<(), FileError> + 'a;

#[derive(Debug, Default)]
pub(super) enum Compression {
    /// No byte has been read.
    #[default]
    Unknown,
    None,
    Gzip(Box<MultiGzDecoder<Vec<u8>>>),
}

impl Compression {
    /// Passes the content of the next chunk to `consume`. Its pieces are small, whatever the
    /// compression ratio.
    pub(super) fn push(
        &mut self,
        mut input: &[u8],
        consume: &mut Consumer<'_>,
    ) -> Result<(), FileError> {
        if let (Self::Unknown, Some(&first)) = (&self, input.first()) {
            *self = match first {
                GZIP => Self::Gzip(Box::new(MultiGzDecoder::new(Vec::new()))),
                _ => Self::None,
            };
        }
        let Self::Gzip(decoder) = self else {
            return consume(input);
        };

        while !input.is_empty() {
            let written = decoder.write(input);
            let flushed = decoder.flush();
            let content = decoder.get_mut();
            consume(content).map_err(|error| match error {
                FileError::NoCapture => FileError::NoCaptureInGzip,
                error => error,
            })?;
            content.clear();

            match flushed.and(written) {
                Ok(0) | Err(_) => return Err(FileError::Gzip),
                Ok(len) => input = &input[len..],
            }
        }
        Ok(())
    }

    /// Checks that compressed input has ended with its checksum.
    pub(super) fn finish(&mut self) -> Result<(), FileError> {
        match self {
            Self::Gzip(decoder) => decoder.try_finish().map_err(|_| FileError::Gzip),
            Self::Unknown | Self::None => Ok(()),
        }
    }
}
