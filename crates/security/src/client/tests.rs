use super::*;

const PLAIN: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
    sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    username=alice password=hunter2;\n";

pub(crate) fn load(text: &str) -> Result<(ClientSecurity, Vec<Warning>), String> {
    let properties = Properties::parse("f", text).expect("properties should parse");
    ClientSecurity::load(&properties, &Environment::for_test(&[]))
        .map_err(|error| error.to_string())
}

#[test]
fn client_security_debug_output_omits_the_sasl_password() {
    let loaded = format!(
        "{:?}",
        load(PLAIN).expect("security config should be valid")
    );
    assert!(
        loaded.contains("PLAIN") && !loaded.contains("hunter2"),
        "Debug output must show the mechanism but not the password: {loaded}"
    );
}

#[test]
fn unused_ssl_sasl_and_jaas_settings_each_cause_a_warning() {
    let text = PLAIN.replace(';', " debug=true;") + "ssl.key.password=hunter2\nsasl.mechanics=x";
    let (_, warnings) = load(&text).expect("security config should be valid");
    assert_eq!(
        Vec::from_iter(warnings.iter().map(ToString::to_string)),
        [
            "f:4: ssl.key.password is ignored: connections are SASL_PLAINTEXT",
            "f:5: sasl.mechanics is ignored: it is unknown, or has no effect with the other settings",
            "f:3: sasl.jaas.config uses JAAS options that are ignored: debug",
        ]
    );
}

#[test]
fn invalid_client_security_setting_error_includes_the_key() {
    for line in [
        "security.protocol=",
        "security.protocol=SASL",
        "sasl.mechanism=plain",
        "sasl.mechanism=GSSAPI",
        "sasl.login.class=com.example.Login",
        "sasl.login.callback.handler.class=com.example.Handler",
        "sasl.client.callback.handler.class=com.example.Handler",
    ] {
        let error = load(&format!("{PLAIN}{line}")).expect_err(line);
        assert!(
            error.starts_with(&format!("f:4: {line}: ")),
            "error must start with the file, line and setting: {error}"
        );
    }
}

/// The first SASL message to an MSK broker, for PLAIN overridden by `text`.
fn first_message(text: &str) -> String {
    let properties =
        Properties::parse("f", &format!("{PLAIN}{text}")).expect("properties should parse");
    let env =
        Environment::for_test(&[("AWS_ACCESS_KEY_ID", "KEY"), ("AWS_SECRET_ACCESS_KEY", "s")]);
    let (security, warnings) =
        ClientSecurity::load(&properties, &env).expect("security config should be valid");
    assert!(warnings.is_empty(), "unexpected warnings: {warnings:?}");
    let exchange = security
        .sasl()
        .expect("SASL should be configured")
        .start("b-1.kafka.eu-west-1.amazonaws.com");
    let message = exchange
        .and_then(|mut exchange| exchange.step(b""))
        .expect("first SASL step should succeed");
    String::from_utf8(message.expect("client should send a SASL message"))
        .expect("SASL message should be UTF-8")
}

const OAUTH: &str = "sasl.mechanism=OAUTHBEARER\n\
    sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";

#[test]
fn msk_iam_login_sends_a_signed_request_with_both_sasl_mechanisms() {
    let payload = first_message(
        "sasl.mechanism=AWS_MSK_IAM\n\
         sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required;\n\
         sasl.client.callback.handler.class=software.amazon.msk.auth.iam.IAMClientCallbackHandler",
    );
    assert!(
        payload.contains(r#""x-amz-credential":"KEY/"#) && payload.contains("/eu-west-1/"),
        "payload must contain the access key ID and region: {payload}"
    );

    let handler =
        "callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";
    let message = first_message(&format!(
        "{OAUTH};\nsasl.login.{handler}\nsasl.client.{handler}"
    ));
    // The base64 form of "https://kafka.eu-west-1."
    assert!(
        message.contains("auth=Bearer aHR0cHM6Ly9rYWZrYS5ldS13ZXN0LTEu"),
        "bearer token must encode the regional URL: {message}"
    );
}

#[test]
fn oauthbearer_message_includes_sasl_extensions_after_the_token() {
    let message = first_message(&format!(
        "{OAUTH} oauth.access.token=t oauth.sasl.extension.pool=p-1;\n\
         sasl.login.callback.handler.class=io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler"
    ));
    assert_eq!(message, "n,,\x01auth=Bearer t\x01pool=p-1\x01\x01");
}

#[test]
fn oauth_scope_is_fully_url_encoded_only_if_urlencode_is_enabled() {
    let (url, requests) =
        crate::http::tests::serve(|_| "200 OK\r\n\r\n{\"access_token\":\"t\"}".to_owned());
    for (scope, urlencode, sent) in [
        ("a%20b+c", false, "a%20b+c"),
        ("a b", false, "a%20b"),
        ("a%20b+c", true, "a%2520b%2Bc"),
    ] {
        first_message(&format!(
            "{OAUTH} clientId=i clientSecret=s scope='{scope}';\n\
             sasl.oauthbearer.token.endpoint.url={url}\n\
             sasl.oauthbearer.header.urlencode={urlencode}\n\
             sasl.login.callback.handler.class=\
             org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"
        ));
        let request = requests.try_recv().expect("client should request a token");
        assert!(
            request.ends_with(&format!("&scope={sent}")),
            "wrong scope in the token request: {request}"
        );
    }
}

#[test]
fn jaas_file_may_have_several_login_modules() {
    let kerberos = "com.sun.security.auth.module.Krb5LoginModule";
    let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
    let text = format!(
        "KafkaClient {{
            {kerberos} sufficient useTicketCache=true useKeyTab=true serviceName=kafka;
            {kerberos} required useTicketCache=true ticketCache=other;
            {} required username=alice password=hunter2;
        }};",
        crate::sasl::PLAIN_MODULE
    );
    std::fs::write(&file, text).expect("failed to write the JAAS file");
    let option = format!("-D{}={}", jaas::FILE_PROPERTY, file.path().display());
    let env = Environment::for_test(&[("JAVA_TOOL_OPTIONS", &option)]);
    for (mechanism, ignored) in [
        ("GSSAPI", "ignored: password, username"),
        ("PLAIN", "useTicketCache"),
    ] {
        let text = format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}");
        let properties = Properties::parse("f", &text).expect("properties should parse");
        let (security, warnings) =
            ClientSecurity::load(&properties, &env).expect("security config should be valid");
        assert_eq!(security.sasl().map(SaslClient::mechanism), Some(mechanism));
        assert!(
            warnings[0].what.ends_with(ignored),
            "warning must list the ignored JAAS options: {warnings:?}"
        );
    }
}

#[cfg(not(feature = "tls"))]
#[test]
fn ssl_security_protocol_is_rejected_in_a_build_without_the_tls_feature() {
    assert!(load("security.protocol=SSL").is_err_and(|error| error.contains("no TLS support")));
}
