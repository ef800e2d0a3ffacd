//! Presigned GET requests with AWS Signature Version 4.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use jiff::Timestamp;
use sha2::{Digest, Sha256};

use super::Credentials;
use crate::http::encode_form;
use crate::sasl::scram::hmac;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const MSK_SERVICE: &str = "kafka-cluster";
const MSK_CONNECT: &[(&str, &str)] = &[("Action", "kafka-cluster:Connect")];

/// Signs AWS requests with Signature Version 4. A signature is valid for 15 minutes.
pub struct Signer<'a> {
    /// The AWS credentials to sign with.
    pub credentials: &'a Credentials,
    /// The region of the service.
    pub region: &'a str,
    /// The signing time, in seconds since the Unix epoch.
    pub unix_time: u64,
}

impl Signer<'_> {
    /// Builds the signed JSON payload that the AWS_MSK_IAM mechanism sends to the broker at `host`.
    pub fn msk_payload(&self, host: &str) -> String {
        self.presign(MSK_SERVICE, host, MSK_CONNECT, |query| {
            let fixed = [
                ("version", "2020_10_22"),
                ("host", host),
                ("user-agent", "klamm"),
            ];
            let payload: BTreeMap<_, _> = fixed
                .iter()
                .chain(query)
                .map(|&(name, value)| (name.to_ascii_lowercase(), value))
                .collect();
            serde_json::json!(payload).to_string()
        })
    }

    /// Builds an OAUTHBEARER token that is valid for any Amazon MSK broker in the region.
    pub fn msk_token(&self) -> String {
        let host = format!("kafka.{}.amazonaws.com", self.region);
        let query = self.presign(MSK_SERVICE, &host, MSK_CONNECT, encode_form);
        BASE64_URL_SAFE_NO_PAD.encode(format!("https://{host}/?{query}&User-Agent=klamm"))
    }

    /// Signs `GET /` with `parameters`, and passes the complete query to `encode`.
    pub(super) fn presign(
        &self,
        service: &str,
        host: &str,
        parameters: &[(&str, &str)],
        encode: impl FnOnce(&[(&str, &str)]) -> String,
    ) -> String {
        let Credentials {
            key_id,
            secret,
            session_token,
        } = self.credentials;
        let timestamp = timestamp(self.unix_time);
        let scope_parts = [&timestamp[..8], self.region, service, "aws4_request"];
        let scope = scope_parts.join("/");
        let credential = format!("{key_id}/{scope}");
        let mut query = vec![
            ("X-Amz-Algorithm", ALGORITHM),
            ("X-Amz-Credential", &credential),
            ("X-Amz-Date", &timestamp),
            ("X-Amz-Expires", "900"),
            ("X-Amz-SignedHeaders", "host"),
        ];
        query.extend(
            session_token
                .as_deref()
                .map(|token| ("X-Amz-Security-Token", token)),
        );
        query.extend(parameters);
        query.sort_unstable();

        let digest = |text: &str| hex::encode(Sha256::digest(text));
        let request = format!(
            "GET\n/\n{}\nhost:{host}\n\nhost\n{}",
            encode_form(&query),
            digest("")
        );
        let to_sign = format!("{ALGORITHM}\n{timestamp}\n{scope}\n{}", digest(&request));
        let key = scope_parts
            .iter()
            .fold(format!("AWS4{secret}").into_bytes(), |key, part| {
                hmac::<Sha256>(&key, part)
            });
        let signature = hex::encode(hmac::<Sha256>(&key, &to_sign));
        query.push(("X-Amz-Signature", &signature));
        encode(&query)
    }
}

/// Formats a time as `20240229T235959Z`.
pub(super) fn timestamp(unix_time: u64) -> String {
    let time = i64::try_from(unix_time)
        .ok()
        .and_then(|time| Timestamp::from_second(time).ok());
    time.unwrap_or(Timestamp::MAX)
        .strftime("%Y%m%dT%H%M%SZ")
        .to_string()
}
