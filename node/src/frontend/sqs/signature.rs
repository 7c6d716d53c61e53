//! Checks [AWS Signature Version 4], in the header `Authorization` or in a presigned URL.
//!
//! Invariants: a signature counts only if it is recent, is made for SQS, and covers the host, the action and the body.
//! So a request that a client has sent to another service of AWS is of no use here. It is compared in constant time.
//!
//! [AWS Signature Version 4]: https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html

use std::collections::BTreeSet;

use axum::http::{HeaderValue, Uri, request::Parts, uri::Authority};
use lockstep_model::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{
    digest::{SHA256, digest},
    hmac,
};

use super::{
    error::{Error, Kind, quoted},
    headers::{authorization, signature_field, text},
    query,
};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// How far a signature's time may be from the node's, in seconds: as in SQS, also for a presigned URL.
const MAX_AGE_SECONDS: u64 = 15 * 60;
/// All but the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Checks that the request was signed with this secret access key.
pub(super) fn verify(head: &Parts, body: &[u8], secret: &str, now: Timestamp) -> Result<(), Error> {
    let field = |name| signature_field(head, name).ok_or_else(|| incomplete(name));
    let (credential, names) = (field("Credential")?, field("SignedHeaders")?);
    let signature = hex::decode(field("Signature")?).unwrap_or_default();
    let time = time(head, now)?;
    let (_, scope) = credential.split_once('/').unwrap_or_default();
    let key = signing_key(secret, scope, &time)?;
    check_signed_headers(head, &names)?;
    let (path, parameters) = (canonical_path(&head.uri), canonical_query(head)?);
    let (method, body) = (&head.method, sha256(body));
    let host = text(&head.headers, "host").or_else(|| head.uri.authority().map(Authority::as_str));
    // A node that authenticates answers to any host, so it loses nothing by believing this header.
    let forwarded =
        text(&head.headers, "x-forwarded-host").and_then(|hosts| hosts.split(',').next());
    let is_right = host.into_iter().chain(forwarded).any(|host| {
        let headers = canonical_headers(head, &names, host.trim());
        let before = format!("{method}\n{path}\n{parameters}\n");
        let after = format!("\n{names}\n{body}");
        let request = sha256(&[before.as_bytes(), &headers, after.as_bytes()].concat());
        let signed = format!("{ALGORITHM}\n{time}\n{scope}\n{request}");
        hmac::verify(&key, signed.as_bytes(), &signature).is_ok()
    });
    if is_right {
        return Ok(());
    }
    Err(Kind::SignatureDoesNotMatch.because(format!(
        "The request signature we calculated does not match the signature you provided. The secret access key must be \
         the token that the access key id was made from. A proxy must not change the path, the body or a signed header; \
         if it changes Host, which came as {}, it must put the client's host and port into X-Forwarded-Host.",
        quoted(host.unwrap_or_default())
    )))
}

fn incomplete(what: &str) -> Error {
    Kind::IncompleteSignature.because(format!(
        "The signature lacks {what}: sign the request with Signature Version 4, as the AWS SDKs do."
    ))
}

fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes))
}

/// When the request was signed, if that is recent.
fn time(head: &Parts, now: Timestamp) -> Result<String, Error> {
    let parameter = |name| query::url_parameter(&head.uri, name);
    let (algorithm, time, expires) = match authorization(head) {
        Some(header) => (
            header.split(' ').next().map(str::to_owned),
            text(&head.headers, "x-amz-date").map(str::to_owned),
            None,
        ),
        None => (
            parameter("X-Amz-Algorithm"),
            parameter("X-Amz-Date"),
            parameter("X-Amz-Expires"),
        ),
    };
    if algorithm.as_deref() != Some(ALGORITHM) {
        return Err(incomplete(&format!("the algorithm {ALGORITHM}")));
    }
    let expires = expires.map_or(Ok(MAX_AGE_SECONDS), |seconds| seconds.parse());
    let expires = expires.map_err(|_| incomplete("a number in X-Amz-Expires"))?;
    let now = now.0 / 1_000;
    let earliest = basic_format(now.saturating_sub(expires.min(MAX_AGE_SECONDS)));
    let latest = basic_format(now.saturating_add(MAX_AGE_SECONDS));
    let time = time.filter(|time| time.len() == latest.len());
    let time = time.ok_or_else(|| incomplete("X-Amz-Date in the form YYYYMMDDTHHMMSSZ"))?;
    // Texts of this form are in the order of their times. SDKs look for these words, and then correct their clocks.
    let shown = quoted(&time);
    let what = if time < earliest {
        format!("Signature expired: {shown} is now earlier than {earliest}")
    } else if time > latest {
        format!("Signature not yet current: {shown} is still later than {latest}")
    } else {
        return Ok(time);
    };
    Err(Kind::SignatureDoesNotMatch.because(format!(
        "{what}. Sign the request again, and check the clocks of the client and the node."
    )))
}

/// A Unix time in seconds as `YYYYMMDDTHHMMSSZ`.
fn basic_format(seconds: u64) -> String {
    let seconds = i64::try_from(seconds).unwrap_or_default();
    let extended = prost_types::Timestamp { seconds, nanos: 0 }.to_string();
    extended.replace(['-', ':'], "")
}

fn signing_key(secret: &str, scope: &str, time: &str) -> Result<hmac::Key, Error> {
    let parts: Vec<&str> = scope.split('/').collect();
    let day = time.split('T').next();
    if !matches!(parts.as_slice(), [date, _, "sqs", "aws4_request"] if day == Some(*date)) {
        return Err(Kind::SignatureDoesNotMatch.because(format!(
            "Credential should be scoped to DATE/REGION/sqs/aws4_request, with the date of X-Amz-Date, not to {}.",
            quoted(scope)
        )));
    }
    let key = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
    let first = key(format!("AWS4{secret}").as_bytes());
    Ok(parts.iter().fold(first, |outer, part| {
        key(hmac::sign(&outer, part.as_bytes()).as_ref())
    }))
}

fn check_signed_headers(head: &Parts, names: &str) -> Result<(), Error> {
    let mut signed = BTreeSet::new();
    // A repeated name would have its header copied any number of times.
    if !names
        .split(';')
        .all(|name| signed.insert(name.to_ascii_lowercase()))
    {
        return Err(incomplete("SignedHeaders that name each header once"));
    }
    if !signed.contains("host") {
        return Err(incomplete("host in SignedHeaders"));
    }
    if head.headers.contains_key("x-amz-target") && !signed.contains("x-amz-target") {
        return Err(incomplete("x-amz-target in SignedHeaders"));
    }
    Ok(())
}

/// Without empty and dot segments, and percent-encoded once more than it has arrived.
fn canonical_path(uri: &Uri) -> String {
    let mut segments = Vec::new();
    for segment in uri.path().split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(utf8_percent_encode(segment, ENCODED).to_string()),
        }
    }
    if uri.path().ends_with('/') {
        segments.push(String::new());
    }
    format!("/{}", segments.join("/"))
}

fn canonical_query(head: &Parts) -> Result<String, Error> {
    let canonical =
        |sent| query::form_text(sent).map(|text| utf8_percent_encode(&text, ENCODED).to_string());
    let mut pairs = Vec::new();
    for (name, value) in query::pairs(head.uri.query().unwrap_or_default().as_bytes()) {
        if name != b"X-Amz-Signature" && !(name.is_empty() && value.is_empty()) {
            pairs.push([canonical(name)?, canonical(value)?]);
        }
    }
    pairs.sort_unstable();
    let pairs: Vec<String> = pairs.iter().map(|pair| pair.join("=")).collect();
    Ok(pairs.join("&"))
}

/// A line for each header, with single spaces between its words.
fn canonical_headers(head: &Parts, names: &str, host: &str) -> Vec<u8> {
    let trimmed = |value: &HeaderValue| {
        let words = value.as_bytes().split(u8::is_ascii_whitespace);
        let words: Vec<&[u8]> = words.filter(|word| !word.is_empty()).collect();
        words.join(&b' ')
    };
    let mut lines = Vec::new();
    for name in names.split(';') {
        let values: Vec<Vec<u8>> = if name == "host" {
            vec![host.as_bytes().to_vec()]
        } else {
            head.headers.get_all(name).iter().map(trimmed).collect()
        };
        lines.extend(name.bytes().chain(*b":"));
        lines.extend(values.join(&b','));
        lines.push(b'\n');
    }
    lines
}
