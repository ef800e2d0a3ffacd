//! Every server here is a loopback mock.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver};

use super::*;

/// Passes each connection to `handle`, until that fails. Returns the server's address.
fn listen(mut handle: impl FnMut(TcpStream) -> io::Result<()> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("failed to bind a loopback port");
    let address = listener
        .local_addr()
        .expect("listener should have a local address")
        .to_string();
    std::thread::spawn(move || listener.incoming().try_for_each(|stream| handle(stream?)));
    address
}

fn read_request(stream: impl Read) -> io::Result<String> {
    let (mut reader, mut request) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut request)? > 2 {}
    let length = request
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader
        .take(length.unwrap_or(0))
        .read_to_string(&mut request)?;
    Ok(request)
}

/// Starts a server that sends `HTTP/1.1 ` and the result of `respond` for each request. Returns
/// its URL and the requests that it has received.
pub(crate) fn serve(
    mut respond: impl FnMut(&str) -> String + Send + 'static,
) -> (String, Receiver<String>) {
    let (sender, requests) = mpsc::channel();
    let address = listen(move |mut stream| {
        let request = read_request(&stream)?;
        let response = format!("HTTP/1.1 {}", respond(&request));
        let _ = sender.send(request);
        stream.write_all(response.as_bytes())
    });
    (format!("http://{address}"), requests)
}

/// Posts credentials, and returns the response's body or the error.
fn post(url: &str, tls: &Options, variables: &[(&str, &str)]) -> Result<String, SecurityError> {
    let mut endpoint = Endpoint::new(url, tls, &Environment::for_test(variables))
        .expect("HTTP endpoint config should be valid");
    (endpoint.connect_timeout, endpoint.read_timeout) = (PATIENCE, PATIENCE);
    let response = endpoint.send("POST", "", &[("Authorization", "hunter2")], "a=b")?;
    Ok(String::from_utf8(response.body).expect("response body should be UTF-8"))
}

const PATIENCE: Duration = Duration::from_secs(120);

#[test]
fn redirect_to_the_same_origin_repeats_the_request() {
    for location in ["/a/token", "token", "//HOST/a/token", "http://HOST/a/token"] {
        let (url, requests) = serve(move |request| {
            if request.starts_with("POST /a/token ") {
                return "200 OK\r\n\r\nhello".to_owned();
            }
            let host = request.lines().find_map(|line| line.strip_prefix("host: "));
            let location =
                location.replace("HOST", host.expect("request should have a Host header"));
            format!("307 X\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n")
        });
        let body = post(&format!("{url}/a/old?b=/"), &Options::default(), &[]);
        assert_eq!(
            body.as_deref(),
            Ok("hello"),
            "client must follow the redirect to {location}"
        );
        let last = requests
            .try_iter()
            .last()
            .expect("mock HTTP server should receive the redirected request");
        assert!(
            last.contains("hunter2") && last.ends_with("a=b"),
            "redirected request must keep its credentials and body: {last}"
        );
    }
}

#[test]
fn http_client_rejects_cross_origin_redirects_302_redirects_and_redirect_loops() {
    let (other, leaked) = serve(|_| "200 OK\r\n\r\n".to_owned());
    for (status, location, expected_requests) in [
        (307, other.clone(), 1),
        (308, other.replace("http:", ""), 1),
        (302, "/token".to_owned(), 1),
        (307, "/".to_owned(), MAX_REDIRECTS + 1),
    ] {
        let (url, requests) = serve(move |_| format!("{status} X\r\nLocation: {location}\r\n\r\n"));
        let error = post(&url, &Options::default(), &[]).expect_err("redirect should be rejected");
        assert!(
            !error.is_retriable() && error.to_string().contains("redirect"),
            "expected a non-retriable redirect error, got {error}"
        );
        assert_eq!(requests.try_iter().count(), expected_requests);
    }
    assert_eq!(leaked.try_iter().count(), 0);
}

#[test]
fn http_503_and_truncated_or_oversized_responses_are_retriable_errors() {
    let oversized = format!("200 OK\r\n\r\n{}", "x".repeat(files::MAX_BYTES + 1));
    for (response, expected) in [
        ("503 X\r\n\r\n".to_owned(), "HTTP 503"),
        (
            "200 OK\r\nContent-Length: 9\r\n\r\nx".to_owned(),
            "disconnected",
        ),
        (oversized, "exceeds the limit of 8 MiB"),
    ] {
        let (url, _) = serve(move |_| response.clone());
        let error = post(&url, &Options::default(), &[]).expect_err(expected);
        assert!(
            error.is_retriable() && error.to_string().contains(expected),
            "expected a retriable error with the cause, got {error}"
        );
    }
}

#[test]
fn endless_http_response_times_out() {
    let address = listen(|mut stream| {
        read_request(&stream)?;
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        loop {
            stream.write_all(b"x")?;
            std::thread::sleep(Duration::from_millis(1));
        }
    });
    let (url, env) = (format!("http://{address}"), Environment::for_test(&[]));
    let mut endpoint = Endpoint::new(&url, &Options::default(), &env)
        .expect("HTTP endpoint config should be valid");
    endpoint.read_timeout = Duration::from_millis(50);
    let error = endpoint
        .send("GET", "", &[], "")
        .err()
        .expect("HTTP request should time out on an endless response");
    assert!(
        error.to_string().ends_with("timed out"),
        "expected a timeout, got {error}"
    );
}

#[test]
fn malformed_urls_are_rejected() {
    for url in [
        "idp.test",
        "ftp://a",
        "http://",
        "http://u:p@a",
        "http://a:x",
        "http://a/b c",
    ] {
        assert!(
            Url::parse(url).is_none(),
            "malformed URL must be rejected: {url}"
        );
    }
}

#[cfg(feature = "tls")]
#[test]
fn https_request_is_tunnelled_through_the_proxy_and_verifies_the_server_host_name() {
    let (acceptor, trusted) = tls_acceptor();
    let (sender, tunnels) = mpsc::channel();
    // The proxy also plays the endpoint. It ends the body without a length or close_notify.
    let proxy = listen(move |mut stream| {
        let _ = sender.send(read_request(&stream)?);
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        let Ok(mut stream) = acceptor.accept(stream) else {
            return Ok(());
        };
        read_request(&mut stream)?;
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nhello")
    });
    let tls = Options::from_iter([("ssl.truststore.certificates", trusted)]);
    let variables = [("HTTPS_PROXY", &*format!("http://u:p@{proxy}"))];

    assert_eq!(
        post("https://idp.test/token", &tls, &variables).as_deref(),
        Ok("hello")
    );
    let tunnel = tunnels.try_recv().unwrap();
    assert!(
        tunnel.starts_with("CONNECT idp.test:443 "),
        "expected a CONNECT request, got {tunnel}"
    );
    assert!(
        tunnel.contains("Basic dTpw") && !tunnel.contains("hunter2"),
        "CONNECT must carry only the proxy's credentials: {tunnel}"
    );

    let error = post("https://other.test/token", &tls, &variables).unwrap_err();
    assert!(
        !error.is_retriable() && error.to_string().contains("not valid for"),
        "expected a non-retriable hostname verification error, got {error}"
    );
    assert!(
        error.to_string().contains(&proxy),
        "error must name the proxy: {error}"
    );
}

#[cfg(feature = "tls")]
#[test]
fn proxy_errors_include_the_proxy_address_and_a_suggested_fix() {
    for (response, next_step) in [
        ("HTTP/1.1 407 X\r\n\r\n", "check the user and password"),
        ("HTTP/1.1 403 X\r\n\r\n", "allows CONNECT to port 443"),
        ("", "check that the proxy is reachable"),
    ] {
        let proxy = listen(move |mut stream| {
            read_request(&stream)?;
            stream.write_all(response.as_bytes())
        });
        let variables = [("HTTPS_PROXY", &*format!("http://u:s3cret@{proxy}"))];
        let error = post("https://idp.test/token", &Options::default(), &variables).unwrap_err();
        let error = error.to_string();
        assert!(
            error.contains(&format!("the proxy {proxy}: ")),
            "error must name the proxy: {error}"
        );
        assert!(
            error.contains(next_step),
            "error must suggest a fix: {error}"
        );
        assert!(
            !error.contains("s3cret"),
            "error leaks the proxy password: {error}"
        );
    }
}

#[test]
fn http_response_is_parsed_only_when_complete() {
    for rest in [
        "Content-Length: 5\r\n\r\nhello",
        "transfer-encoding: chunked\r\n\r\n2\r\nhe\r\n3;x\r\nllo\r\n0\r\n",
    ] {
        let bytes = format!("HTTP/1.1 200 OK\r\n{rest}").into_bytes();
        assert_eq!(parse_response(&bytes, true).expect(rest).body, b"hello");
        let terminated = [&bytes[..], b"\r\n"].concat();
        assert_eq!(
            parse_response(&terminated, false).expect(rest).body,
            b"hello"
        );
        assert!((0..bytes.len()).all(|length| parse_response(&bytes[..length], true).is_none()));
    }
    assert!(parse_response(b"HTTP/1.1 200 OK\r\n\r\nhello", false).is_none());
}

#[cfg(feature = "tls")]
#[test]
fn token_endpoint_hostname_verification_can_be_disabled_only_with_the_strimzi_login_handler() {
    const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";
    const STRIMZI: &str = "io.strimzi.kafka.oauth.client.JaasClientOauth";
    let (acceptor, trusted) = tls_acceptor();
    let (sender, requests) = mpsc::channel();
    let proxy = listen(move |mut stream| {
        read_request(&stream)?;
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        if let Ok(mut stream) = acceptor.accept(stream) {
            let _ = sender.send(read_request(&mut stream)?);
            stream.write_all(b"HTTP/1.1 401 X\r\n\r\n")?;
        }
        Ok(())
    });
    let env = Environment::for_test(&[("HTTPS_PROXY", &format!("http://{proxy}"))]);
    let (url, trusted) = ("https://other.test", trusted.replace('\n', " "));
    for (handler, prefix, is_sent) in [
        (OAUTH, "", false),
        (OAUTH, "oauth.", false),
        (STRIMZI, "", false),
        (STRIMZI, "oauth.", true),
    ] {
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER
            sasl.login.callback.handler.class={handler}LoginCallbackHandler
            sasl.oauthbearer.token.endpoint.url={url}
            sasl.jaas.config={OAUTH}LoginModule required clientId=a clientSecret=b \
                oauth.client.id=a oauth.client.secret=b oauth.token.endpoint.uri='{url}' \
                ssl.truststore.certificates='{trusted}' \
                {prefix}ssl.endpoint.identification.algorithm='';"
        );
        let properties = klamm_config::Properties::parse("f", &text).unwrap();
        let (security, warnings) = crate::ClientSecurity::load(&properties, &env).unwrap();
        let error = security.sasl().unwrap().start("broker").err().unwrap();
        assert_eq!(
            requests.try_recv().is_ok(),
            is_sent,
            "wrong hostname verification result for handler {handler} with option prefix {prefix}"
        );
        assert!(
            !error.to_string().contains("skip"),
            "error must not suggest skipping verification: {error}"
        );
        let is_ignored = |it: &klamm_config::Warning| it.what.contains("identification");
        assert_eq!(
            warnings.iter().any(is_ignored),
            !is_sent,
            "hostname verification option must cause a warning only if ignored: {warnings:?}"
        );
    }
}

/// An acceptor with a certificate for `idp.test`, and the certificate of its CA.
#[cfg(feature = "tls")]
fn tls_acceptor() -> (openssl::ssl::SslAcceptor, String) {
    use openssl::pkey::PKey;
    use openssl::ssl::{SslAcceptor, SslMethod};
    use openssl::x509::X509;

    let certificates = crate::tls::LoopbackCertificates::generate("idp", Some("idp.test"), 1);
    let certificates = certificates.unwrap();
    let mut acceptor = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls()).unwrap();
    let key = PKey::private_key_from_pem(&certificates.key_store).unwrap();
    acceptor.set_private_key(&key).unwrap();
    acceptor
        .set_certificate(&X509::from_pem(&certificates.key_store).unwrap())
        .unwrap();
    let trusted = String::from_utf8(certificates.trust_store).unwrap();
    (acceptor.build(), trusted)
}
