//! Any bytes as a SCRAM server message, or as the response of a token endpoint.

#![no_main]

use klamm_security::internals::{
    ServerFirst, parse_http_response, parse_server_final, parse_token_response,
};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(text) = str::from_utf8(bytes) {
        let _ = parse_server_final(text);
        if let Ok(message) = ServerFirst::parse(text, "client") {
            assert!(text.starts_with("r=client") && message.iterations >= 4096);
        }
    }
    if let Some(response) = parse_http_response(bytes, true) {
        assert!(response.body.len() < bytes.len());
        let token = parse_token_response(response.status, &response.body, 1_700_000_000);
        assert!(token.is_err() || response.status / 100 == 2);
    }
});
