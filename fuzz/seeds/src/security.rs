//! Seeds for the JAAS, JKS and SASL parsers.

use crate::Seed;

pub(crate) fn jaas() -> Vec<Seed> {
    let module = r#"a.B required /* c */ user=a-1 password="\"\101\t" dir='${home}/k'; // c"#;
    vec![
        Seed::new("inline", module.into()),
        Seed::new("file", format!("KafkaClient {{\n{module}\n}};").into()),
    ]
}

pub(crate) fn jks() -> Vec<Seed> {
    let alias_and_timestamp = b"\0\x01a\0\0\0\0\0\0\0\0";
    let certificate = b"\0\x05X.509\0\0\0\x02\x30\0";
    let parts: [&[u8]; _] = [
        // Version 2, with two entries.
        b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x02",
        // A trusted certificate.
        b"\0\0\0\x02",
        alias_and_timestamp,
        certificate,
        // A key of one byte between its salt and digest, and a chain of one certificate.
        b"\0\0\0\x01",
        alias_and_timestamp,
        b"\0\0\0\x30\x30\x81\x2d\x30\0\x04\x29",
        &[0; 41],
        b"\0\0\0\x01",
        certificate,
        // The digest.
        &[0; 20],
    ];
    vec![Seed::new("store", parts.concat())]
}

pub(crate) fn sasl() -> Vec<Seed> {
    let body = r#"{"access_token":"e30.eyJleHAiOjF9.","expires_in":60}"#;
    let (status, length) = ("HTTP/1.1 200 OK\r\n", body.len());
    let sized = format!("{status}Content-Length: {length}\r\n\r\n{body}");
    let chunked =
        format!("{status}Transfer-Encoding: chunked\r\n\r\n{length:x}\r\n{body}\r\n0\r\n\r\n");
    vec![
        Seed::new("server-first", "r=clientserver,s=c2FsdA==,i=4096".into()),
        Seed::new("server-final", "v=c2lnbmF0dXJl".into()),
        Seed::new("sized", sized.into()),
        Seed::new("chunked", chunked.into()),
    ]
}
