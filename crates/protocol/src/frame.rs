//! Request and response framing: an int32 length, a header and a body.
//!
//! The length excludes itself. The transport reads it and enforces the size limit; the decoding
//! functions take a frame without it.

use bytes::Bytes;

use crate::message::{read_checked, write_checked};
use crate::messages::request_header::RequestHeader;
use crate::messages::response_header::ResponseHeader;
use crate::wire::{DecodeError, EncodeError, Gapped, Reader, Segments};
use crate::{Decoded, Message, Request, SmallString};

/// Encodes a request with its header and length prefix.
pub fn encode_request<R: Request>(
    correlation_id: i32,
    client_id: Option<&SmallString>,
    version: i16,
    request: &R,
) -> Result<Segments, EncodeError> {
    let header = RequestHeader {
        request_api_key: R::KEY.0,
        request_api_version: version,
        correlation_id,
        client_id: client_id.cloned(),
        ..Default::default()
    };
    encode(
        &header,
        R::KEY.request_header_version(version),
        request,
        version,
    )
}

/// Encodes the response to a request of type `R` in the request's version.
pub fn encode_response<R: Request>(
    correlation_id: i32,
    version: i16,
    response: &R::Response,
) -> Result<Segments, EncodeError> {
    let header = ResponseHeader {
        correlation_id,
        ..Default::default()
    };
    encode(
        &header,
        R::KEY.response_header_version(version),
        response,
        version,
    )
}

/// Like [`encode_response`], but leaves gaps for records that are sent separately, such as from a
/// file.
///
/// `elsewhere` has one entry for each non-null field of type `records`, in wire order. `Some(len)`
/// ignores the field's value and leaves a gap of `len` bytes. `None` encodes the value normally.
pub fn encode_response_around<R: Request>(
    correlation_id: i32,
    version: i16,
    response: &R::Response,
    elsewhere: &[Option<usize>],
) -> Result<Gapped, EncodeError> {
    let header = ResponseHeader {
        correlation_id,
        ..Default::default()
    };
    let header_version = R::KEY.response_header_version(version);
    Gapped::write_framed(elsewhere, |writer| {
        let writer = write_checked(&header, header_version, writer);
        write_checked(response, version, writer)
    })
}

/// Decodes the response to a request of type `R` that was sent in `version`.
pub fn decode_response<R: Request>(
    frame: &Bytes,
    version: i16,
) -> Result<(ResponseHeader, Decoded<R::Response>), DecodeError> {
    let mut reader = Reader::new(frame);
    let header = read_checked(&mut reader, R::KEY.response_header_version(version))?;
    let value = read_checked(&mut reader, version)?;
    Ok((
        header,
        Decoded {
            value,
            left: reader.remaining(),
        },
    ))
}

/// Decodes a request of type `R` with its header. [`peek_request`] tells which type a frame holds.
pub fn decode_request<R: Request>(
    frame: &Bytes,
) -> Result<(RequestHeader, Decoded<R>), DecodeError> {
    let version = peek_request(frame)?.version;
    let mut reader = Reader::new(frame);
    let header = read_checked(&mut reader, R::KEY.request_header_version(version))?;
    let value = read_checked(&mut reader, version)?;
    Ok((
        header,
        Decoded {
            value,
            left: reader.remaining(),
        },
    ))
}

/// The API key and version that a request frame begins with.
pub fn peek_request(frame: &Bytes) -> Result<crate::ApiVersion, DecodeError> {
    let mut reader = Reader::new(frame);
    Ok(crate::ApiVersion {
        key: crate::ApiKey(reader.i16()?),
        version: reader.i16()?,
    })
}

/// The correlation id that a response frame begins with.
pub fn peek_correlation_id(frame: &Bytes) -> Result<i32, DecodeError> {
    Reader::new(frame).i32()
}

fn encode<H: Message, B: Message>(
    header: &H,
    header_version: i16,
    body: &B,
    version: i16,
) -> Result<Segments, EncodeError> {
    Segments::write_framed(|writer| {
        let writer = write_checked(header, header_version, writer);
        write_checked(body, version, writer)
    })
}
