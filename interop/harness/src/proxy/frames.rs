//! Finds the requests in a client's byte stream.

use klamm_protocol::ApiKey;

/// Tracks frame boundaries across reads.
#[derive(Debug, Default)]
pub(super) struct FrameScanner {
    /// The bytes read so far of the next frame's length and API key.
    header: Vec<u8>,
    /// The bytes left of the current frame.
    remaining: usize,
}

impl FrameScanner {
    /// Returns the API keys that end in these bytes.
    pub(super) fn scan(&mut self, mut bytes: &[u8]) -> Vec<ApiKey> {
        let mut apis = Vec::new();
        loop {
            let skipped = self.remaining.min(bytes.len());
            self.remaining -= skipped;
            let [byte, rest @ ..] = &bytes[skipped..] else {
                return apis;
            };
            bytes = rest;
            self.header.push(*byte);
            if let [a, b, c, d, high, low] = self.header[..] {
                apis.push(ApiKey(i16::from_be_bytes([high, low])));
                self.remaining = (u32::from_be_bytes([a, b, c, d]) as usize).saturating_sub(2);
                self.header.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_found_at_any_read_size() {
        let stream = [0, 0, 0, 5, 0, 1, 9, 9, 9, 0, 0, 0, 2, 0, 3];
        for size in 1..=stream.len() {
            let mut scanner = FrameScanner::default();
            let apis = stream.chunks(size).flat_map(|bytes| scanner.scan(bytes));
            assert_eq!(Vec::from_iter(apis), [ApiKey::FETCH, ApiKey::METADATA]);
        }
    }
}
