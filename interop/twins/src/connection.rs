//! A connection to a controller that records each exchange as JSON, for comparison and display.

use bytes::{BufMut, Bytes, BytesMut};
use klamm_explain::{Options, decode, json};
use klamm_harness::Wire;
use klamm_protocol::data::clients::DefaultPrincipalData;
use klamm_protocol::messages::envelope::EnvelopeRequest;
use klamm_protocol::{EncodeError, Request, encode, frame};
use serde_json::Value;

/// The size of a frame's length prefix.
const LENGTH: usize = 4;
const CORRELATION_ID: i32 = 1;

/// A connection that is reopened when the controller closes it.
pub(crate) struct Connection {
    address: String,
    wire: Wire,
}

/// A request and its response.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exchange {
    pub(crate) api: &'static str,
    pub(crate) version: i16,
    pub(crate) principal: Option<&'static str>,
    pub(crate) request: Value,
    pub(crate) response: Value,
}

impl Connection {
    pub(crate) fn connect(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            wire: Wire::connect(address),
        }
    }

    /// Returns the response, or `None` if the controller closed the connection.
    pub(crate) fn request<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<Option<R::Response>, EncodeError> {
        let bytes = encode_frame(version, request)?;
        let response = self.send(&bytes);
        Ok(response.map(|response| Wire::decode::<R>(&response, version, CORRELATION_ID)))
    }

    /// Sends a request as the connection's own principal.
    pub(crate) fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<Exchange, EncodeError> {
        let bytes = encode_frame(version, request)?;
        let response = self.send(&bytes);
        Ok(record::<R>(version, &bytes, response.as_ref()))
    }

    /// Sends a request in an Envelope, as a broker does for its client.
    pub(crate) fn forward<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        principal: &'static str,
    ) -> Result<Exchange, EncodeError> {
        let bytes = encode_frame(version, request)?;
        let data = DefaultPrincipalData {
            r#type: "User".into(),
            name: principal.into(),
            ..Default::default()
        };
        let mut buffer = BytesMut::new();
        buffer.put_i16(0);
        buffer.put(encode(&data, 0)?);
        let envelope = EnvelopeRequest {
            request_data: bytes.slice(LENGTH..),
            request_principal: Some(buffer.freeze()),
            client_host_address: Bytes::from_static(&[127, 0, 0, 1]),
            ..Default::default()
        };
        let (inner, error) = match self.request(0, &envelope)? {
            Some(response) => (response.response_data, Some(response.error_code)),
            None => (None, None),
        };
        let mut exchange = record::<R>(version, &bytes, inner.as_ref());
        if let Some(error) = error.filter(|_| inner.is_none()) {
            exchange.response = serde_json::json!({ "envelope": error });
        }
        exchange.principal = Some(principal);
        Ok(exchange)
    }

    /// Returns the response frame, or `None` if the controller closed the connection.
    fn send(&mut self, frame: &[u8]) -> Option<Bytes> {
        let response = self.wire.exchange(frame);
        if response.is_none() {
            self.wire = Wire::connect(&self.address);
        }
        response
    }
}

fn encode_frame<R: Request>(version: i16, request: &R) -> Result<Bytes, EncodeError> {
    let frame = frame::encode_request(CORRELATION_ID, Some(&"twin".into()), version, request)?;
    Ok(frame.into_bytes())
}

fn record<R: Request>(version: i16, request: &Bytes, response: Option<&Bytes>) -> Exchange {
    let options = Options::default();
    let response_body = match response {
        None => "the connection was closed".into(),
        Some(response) => {
            Wire::decode::<R>(response, version, CORRELATION_ID);
            let mut buffer = BytesMut::with_capacity(LENGTH + response.len());
            buffer.put_u32(u32::try_from(response.len()).expect("a frame's length is an int32"));
            buffer.put_slice(response);
            let api = R::api_version(version);
            body(&decode::response(buffer.freeze(), api, &options))
        }
    };
    Exchange {
        api: R::NAME,
        version,
        principal: None,
        request: body(&decode::request(request.clone(), &options)),
        response: response_body,
    }
}

fn body(tree: &klamm_explain::Tree) -> Value {
    fields(tree, "body")
}

/// Returns one member of a tree's JSON form.
pub(crate) fn fields(tree: &klamm_explain::Tree, name: &str) -> Value {
    let text = json::decoded(tree, None).to_string();
    let mut all: Value = serde_json::from_str(&text).expect("a tree serializes to valid JSON");
    all[name].take()
}
