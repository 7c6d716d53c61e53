//! The headers that make a late copy of a request harmless: `lockstep-request-id: CLIENT/SERIAL/ACKED_BELOW`, by which a
//! client numbers its administrative requests, and `lockstep-deadline: CLOCK:MILLIS`.
//!
//! Invariant: the same id names different requests for different users.

use http::{HeaderMap, HeaderValue};
use lockstep_model::meta::requests::RequestId;
use ring::digest::{Context, SHA256};

use crate::{error::fault::Fault, net::peer::clocks::ClockReading};

pub(super) const HEADER: &str = "lockstep-request-id";
const DEADLINE: &str = "lockstep-deadline";

/// When the client gives up, if it says so.
pub(super) fn deadline(headers: &HeaderMap) -> Result<Option<ClockReading>, Fault> {
    let parse = |header: &HeaderValue| {
        let words = "must be CLOCK:MILLIS, counted on from a node's clock: send 0:0 to be told one";
        let parsed = header.to_str().ok().and_then(|text| text.parse().ok());
        parsed.ok_or_else(|| Fault::invalid(DEADLINE, words))
    };
    headers.get(DEADLINE).map(parse).transpose()
}

/// A request whose copies are recognized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NumberedRequest {
    /// What its copies have in common.
    pub id: RequestId,
    /// Its client waits for no request below this serial.
    pub acked_below: u64,
    /// A hash of its method and its message.
    pub fingerprint: u64,
}

impl NumberedRequest {
    /// For the encoded `message` that `user` has sent to the method of this `path`.
    pub(super) fn parse(
        header: &HeaderValue,
        user: &str,
        path: &str,
        message: &[u8],
    ) -> Result<Self, Fault> {
        let parsed = header.to_str().ok().and_then(|text| {
            let (client, numbers) = text.split_once('/')?;
            let (serial, acked_below) = numbers.split_once('/')?;
            let (serial, acked_below) = (serial.parse().ok()?, acked_below.parse().ok()?);
            (!client.is_empty() && acked_below <= serial).then_some((client, serial, acked_below))
        });
        let (client, serial, acked_below) = parsed.ok_or_else(|| {
            let words = "must be CLIENT/SERIAL/ACKED_BELOW, such as 7c9e6679/5/5: a random text, the request's number, \
                         and the lowest number that the client still waits for";
            Fault::invalid(HEADER, words)
        })?;
        let client = hash(client, user.as_bytes());
        Ok(Self {
            id: RequestId { client, serial },
            acked_below,
            fingerprint: hash(path, message).0,
        })
    }
}

fn hash(name: &str, bytes: &[u8]) -> (u64, u64) {
    let mut context = Context::new(&SHA256);
    // Neither a header nor a path contains a zero.
    for part in [name.as_bytes(), &[0], bytes] {
        context.update(part);
    }
    let digest = context.finish();
    let (words, _) = digest.as_ref().as_chunks();
    let word = |at: usize| words.get(at).copied().map_or(0, u64::from_le_bytes);
    (word(0), word(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(header: &'static str, user: &str) -> Option<NumberedRequest> {
        NumberedRequest::parse(&HeaderValue::from_static(header), user, "m", b"").ok()
    }

    #[test]
    fn a_header_names_a_request_of_one_user_or_is_refused() {
        let [own, other] = ["ann", "bob"].map(|user| parse("c/5/3", user).unwrap());
        assert_eq!((own.id.serial, own.acked_below), (5, 3));
        assert_ne!(own.id, other.id);
        for bad in ["", "c", "c/5", "/5/3", "c/5/6", "c/-1/0", "c/5/3/"] {
            assert_eq!(parse(bad, "ann"), None, "{bad}");
        }
    }
}
