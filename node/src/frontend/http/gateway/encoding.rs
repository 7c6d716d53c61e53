//! The `Content-Encoding` of a request.
//!
//! Invariant: a body is within [`MAX_REQUEST_BYTES`] after decompression too.

use std::io::Read as _;

use axum::http::{HeaderMap, header};
use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use tonic::Code;

use super::MAX_REQUEST_BYTES;
use crate::error::{fault::Fault, reason::Reason};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Identity,
    Gzip,
}

impl Encoding {
    /// Connect answers an encoding that the server lacks with `unimplemented`, and names those that it has.
    pub(super) fn of(headers: &HeaderMap) -> Result<Self, Fault> {
        let Some(name) = headers.get(header::CONTENT_ENCODING) else {
            return Ok(Self::Identity);
        };
        match name.as_bytes().to_ascii_lowercase().as_slice() {
            b"" | b"identity" => Ok(Self::Identity),
            b"gzip" | b"x-gzip" => Ok(Self::Gzip),
            _ => {
                let words = "content-encoding: must be gzip or identity";
                Err(Fault::new(Code::Unimplemented, Reason::NotOffered, words))
            }
        }
    }

    pub(super) fn decode(self, body: Bytes) -> Result<Bytes, Fault> {
        if self == Self::Identity || body.is_empty() {
            return Ok(body);
        }
        let mut plain = Vec::new();
        let mut decoder = MultiGzDecoder::new(body.as_ref()).take(MAX_REQUEST_BYTES as u64 + 1);
        let words = match decoder.read_to_end(&mut plain) {
            Ok(0..=MAX_REQUEST_BYTES) => return Ok(plain.into()),
            Ok(_) => format!("must have at most {MAX_REQUEST_BYTES} bytes when decompressed"),
            Err(error) => format!("is not in gzip, as content-encoding says: {error}"),
        };
        Err(Fault::invalid("body", words))
    }
}
