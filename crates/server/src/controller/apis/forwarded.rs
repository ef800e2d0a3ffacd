//! Envelope (KIP-590): a request that a broker forwards for its client.
//!
//! The inner request is dispatched like any other, using the client principal from the Envelope.
//! The forwarding broker and that client are authorized in one step.

use std::convert::identity;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use bytes::Bytes;
use klamm_protocol::data::clients::DefaultPrincipalData;
use klamm_protocol::messages::envelope::{EnvelopeRequest, EnvelopeResponse};
use klamm_protocol::{ErrorCode, Message, decode as decode_message, frame};

use super::call::{Call, with_frame};
use super::error_counts::respond;
use super::route;
use crate::controller::handle::Lane;
use crate::rpc::{
    Client, ErrorResponse, RequestError, RequestResult, Response, ResponseFuture, decode,
    is_forwardable,
};

pub(super) fn serve(call: Call, frame: Bytes) -> ResponseFuture {
    Box::pin(async move {
        let opened = with_frame(frame, |frame| {
            let (header, envelope) = decode::<EnvelopeRequest>(frame)?;
            Ok((header, client(&envelope), envelope.request_data))
        });
        let (header, client, inner) = opened.await?;
        let error = match serve_inner(call.clone(), client, inner).await {
            Ok(inner) => {
                let response = EnvelopeResponse {
                    response_data: inner.map(Response::into_payload),
                    ..EnvelopeResponse::default()
                };
                return respond::<EnvelopeRequest>(&header, &response);
            }
            Err(RequestError::Close) => return Err(RequestError::Close),
            Err(error) => error,
        };
        // The request may have failed before the broker was authorized, and a denial takes
        // precedence.
        let envelope = EnvelopeRequest::default();
        let response = call.submit(
            Lane::Other,
            envelope,
            identity,
            |_, envelope, call, reply| {
                reply.send(Ok(envelope.error_response(
                    call.version,
                    error_code(error),
                    None,
                )));
            },
        );
        respond::<EnvelopeRequest>(&header, &response.await?)
    })
}

async fn serve_inner(
    mut call: Call,
    client: Result<Client, ErrorCode>,
    frame: Bytes,
) -> RequestResult {
    let client = client.map_err(RequestError::Envelope)?;
    let api = frame::peek_request(&frame).map_err(RequestError::NoHeader)?;
    if !is_forwardable(api.key) {
        tracing::debug!(%api, "API is not forwardable");
        return Err(RequestError::Envelope(ErrorCode::INVALID_REQUEST));
    }
    let broker = std::mem::replace(&mut call.origin.client, client);
    call.envelope = Some((broker, call.authorization));
    let controller = call.controller.clone();
    route(&controller, frame, |version, authorization| Call {
        version,
        authorization,
        ..call
    })
    .await
}

fn error_code(error: RequestError) -> ErrorCode {
    match error {
        RequestError::Envelope(code) => code,
        RequestError::Unsupported(_) => ErrorCode::UNSUPPORTED_VERSION,
        error => {
            tracing::warn!(%error, "invalid forwarded request");
            ErrorCode::INVALID_REQUEST
        }
    }
}

fn client(envelope: &EnvelopeRequest) -> Result<Client, ErrorCode> {
    let principal = envelope.request_principal.as_ref().and_then(principal);
    let principal = principal.ok_or(ErrorCode::PRINCIPAL_DESERIALIZATION_FAILURE)?;
    Ok(Client {
        principal: format!("{}:{}", principal.r#type, principal.name),
        host: address(&envelope.client_host_address).ok_or(ErrorCode::INVALID_REQUEST)?,
        by_token: principal.token_authenticated,
    })
}

/// Decodes a principal in the format of Kafka's default serializer: a version, then the data.
fn principal(bytes: &Bytes) -> Option<DefaultPrincipalData> {
    let version = i16::from_be_bytes(*bytes.first_chunk()?);
    if !DefaultPrincipalData::VERSIONS.contains(version) {
        return None;
    }
    let data = decode_message::<DefaultPrincipalData>(&bytes.slice(2..), version).ok()?;
    Some(data.value)
}

fn address(bytes: &Bytes) -> Option<IpAddr> {
    if let Ok(bytes) = <[u8; 4]>::try_from(&bytes[..]) {
        return Some(Ipv4Addr::from(bytes).into());
    }
    let bytes = <[u8; 16]>::try_from(&bytes[..]).ok()?;
    Some(IpAddr::from(Ipv6Addr::from(bytes)).to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn envelope_client_address_is_parsed_as_ipv4_or_ipv6_by_length() {
        let of = |bytes: &'static [u8]| address(&Bytes::from_static(bytes));
        let text = |ip: Option<IpAddr>| ip.map(|ip| ip.to_string());
        assert_eq!(text(of(&[10, 0, 0, 1])).as_deref(), Some("10.0.0.1"));
        let v6 = [0x20, 1, 0xd, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
        let v6 = address(&Bytes::copy_from_slice(&v6));
        assert_eq!(text(v6).as_deref(), Some("2001:db8::1"));
        // ACLs treat an IPv4-mapped address as IPv4.
        let mapped = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 1];
        let mapped = address(&Bytes::copy_from_slice(&mapped));
        assert_eq!(text(mapped).as_deref(), Some("10.0.0.1"));
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[1, 2, 3]), None);
    }
}
