//! Any bytes as a SASL message in either direction, the response of a token endpoint, a
//! certificate's subject, or principal mapping rules.

#![no_main]

use klamm_security::internals::{
    ServerFirst, parse_http_response, parse_server_final, parse_token_response,
};
use klamm_security::server::{
    ClientFirst, Credential, PlainUsers, PrincipalRules, ScramHash, distinguished_name,
};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    server_side(bytes);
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

fn server_side(bytes: &[u8]) {
    let is_login = matches!(bytes, b"\0a\0b" | b"a\0a\0b");
    assert_eq!(
        PlainUsers::new([("a", "b")]).verify(bytes).is_ok(),
        is_login
    );
    let _ = distinguished_name(bytes);

    // The remaining parsers take two inputs, one per line.
    let mut lines = bytes.splitn(2, |byte| *byte == b'\n');
    let [first, second] = [(); 2].map(|()| lines.next().unwrap_or_default());
    if let Ok(first) = ClientFirst::parse(first) {
        // No proof matches this stored key.
        let credential = Credential {
            salt: vec![0],
            iterations: 4096,
            stored_key: vec![0; 32],
            server_key: vec![0; 32],
        };
        assert!(
            first
                .challenge(ScramHash::Sha256, credential, &[0; 3])
                .verify(second)
                .is_err()
        );
    }
    // Long patterns only measure the regex engine.
    if bytes.len() < 100
        && let Ok(rules) = PrincipalRules::parse(&String::from_utf8_lossy(first))
    {
        let _ = rules.apply(&String::from_utf8_lossy(second));
    }
}
