//! JSON Web Tokens (RFC 7519) and the keys that verify them (RFC 7517).
//!
//! Invariant: only asymmetric signatures count, and the algorithm must fit the kind of key (RFC 8725, section 3.1).

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use lockstep_model::Timestamp;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::Value;

use crate::{error::fault::Fault, process::clock};

/// By how much the issuer's clock may be ahead, in milliseconds.
const LEEWAY_MS: u64 = 60_000;
/// How long a verification counts at most, in milliseconds: streams then have to show their token again.
const LONGEST_MS: u64 = 3_600_000;

/// A token that is read, but not verified.
pub(super) struct Jwt<'a> {
    header: Header,
    pub(super) claims: Claims,
    signed: &'a str,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that must be understood; none is.
    crit: Option<Value>,
}

#[derive(Deserialize)]
pub(super) struct Claims {
    pub(super) iss: String,
    pub(super) sub: String,
    aud: Value,
    exp: f64,
    #[serde(default)]
    nbf: f64,
}

/// A public key.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Jwk {
    kid: Option<String>,
    r#use: Option<String>,
    alg: Option<String>,
    kty: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

impl<'a> Jwt<'a> {
    /// None unless it has an issuer, a subject, an audience and an expiry.
    pub(super) fn parse(token: &'a str) -> Option<Self> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        Some(Self {
            header: serde_json::from_slice(&decode(header)).ok()?,
            claims: serde_json::from_slice(&decode(claims)).ok()?,
            signed,
            signature: decode(signature),
        })
    }

    /// Checks audience and time, and says until when the token counts.
    pub(super) fn valid_until(&self, audience: &str) -> Result<Timestamp, Fault> {
        let Claims { aud, exp, nbf, .. } = &self.claims;
        let (now, expires) = (clock::now().0, (exp * 1e3) as u64);
        let problem = if aud != audience
            && !aud
                .as_array()
                .into_iter()
                .flatten()
                .any(|one| one == audience)
        {
            format!("is for another audience: get one for {audience:?}")
        } else if expires <= now {
            "has expired: get a new one".to_owned()
        } else if (nbf * 1e3) as u64 > now + LEEWAY_MS {
            "is not valid yet: check the clocks".to_owned()
        } else {
            return Ok(Timestamp(expires.min(now + LONGEST_MS)));
        };
        Err(Fault::unauthenticated(format!("the token {problem}")))
    }

    pub(super) fn is_signed_by(&self, key: &Jwk) -> bool {
        let Header { alg, kid, crit } = &self.header;
        let fits = crit.is_none()
            && (kid.is_none() || *kid == key.kid)
            && key.alg.as_ref().is_none_or(|own| own == alg)
            && key.r#use.as_ref().is_none_or(|purpose| purpose == "sig");
        let (signed, signature) = (self.signed.as_bytes(), &self.signature);
        let rsa = |algorithm| {
            let key = RsaPublicKeyComponents {
                n: decode(&key.n),
                e: decode(&key.e),
            };
            key.verify(algorithm, signed, signature).is_ok()
        };
        let curve = |algorithm, key: Vec<u8>| {
            UnparsedPublicKey::new(algorithm, key)
                .verify(signed, signature)
                .is_ok()
        };
        // Uncompressed, as in SEC 1, section 2.3.3.
        let point = || [vec![4], decode(&key.x), decode(&key.y)].concat();
        fits && match (alg.as_str(), key.kty.as_str(), key.crv.as_str()) {
            ("RS256", "RSA", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            ("RS384", "RSA", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            ("RS512", "RSA", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            ("PS256", "RSA", _) => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            ("ES256", "EC", "P-256") => curve(&signature::ECDSA_P256_SHA256_FIXED, point()),
            ("ES384", "EC", "P-384") => curve(&signature::ECDSA_P384_SHA384_FIXED, point()),
            ("EdDSA", "OKP", "Ed25519") => curve(&signature::ED25519, decode(&key.x)),
            _ => false,
        }
    }
}

/// Empty if the text is no base64url, which nothing then accepts.
fn decode(text: &str) -> Vec<u8> {
    URL_SAFE_NO_PAD.decode(text).unwrap_or_default()
}
