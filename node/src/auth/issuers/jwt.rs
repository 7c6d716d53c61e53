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

/// Those of [`Jwt::is_signed_by`]. `ring` lacks the curve of ES512.
const ALGORITHMS: [&str; 9] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA",
];

/// A token that is read, but not verified.
pub(super) struct Jwt {
    header: Header,
    pub(super) claims: Claims,
    /// All claims, also the issuer's own.
    pub(super) payload: Value,
    signed: String,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that must be understood; none is.
    crit: Option<Value>,
}

pub(super) struct Claims {
    pub(super) iss: String,
    pub(super) sub: String,
    aud: Value,
    exp: f64,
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

impl Claims {
    fn of(payload: &Value) -> Result<Self, Fault> {
        let lacks = |name: &str| {
            Fault::unauthenticated(format!(
                "the token has no valid claim `{name}`: have its issuer add it"
            ))
        };
        let text = |name: &str| {
            payload
                .get(name)
                .and_then(Value::as_str)
                .map(str::to_owned)
                .ok_or_else(|| lacks(name))
        };
        let time = |name: &str| {
            payload
                .get(name)
                .and_then(Value::as_f64)
                .ok_or_else(|| lacks(name))
        };
        Ok(Self {
            iss: text("iss")?,
            sub: text("sub")?,
            aud: payload.get("aud").cloned().unwrap_or_default(),
            exp: time("exp")?,
            nbf: payload.get("nbf").map_or(Ok(0.0), |_| time("nbf"))?,
        })
    }
}

impl Jwt {
    /// None if it is no JWT; an error if it lacks an issuer, a subject or an expiry.
    pub(super) fn parse(token: &str) -> Option<Result<Self, Fault>> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, payload) = signed.split_once('.')?;
        let header = serde_json::from_slice(&decode(header)).ok()?;
        let payload = serde_json::from_slice(&decode(payload)).ok()?;
        Some(Claims::of(&payload).map(|claims| Self {
            header,
            claims,
            payload,
            signed: signed.to_owned(),
            signature: decode(signature),
        }))
    }

    /// Refuses what no key could verify.
    pub(super) fn check_header(&self) -> Result<(), Fault> {
        let Header { alg, crit, .. } = &self.header;
        if crit.is_some() {
            return Err(Fault::unauthenticated(
                "the token's header has `crit`, and no extension is supported: get one without",
            ));
        }
        if ALGORITHMS.contains(&alg.as_str()) {
            return Ok(());
        }
        let (alg, supported) = (alg.escape_default().to_string(), ALGORITHMS.join(", "));
        Err(Fault::unauthenticated(format!(
            "the token's algorithm {alg:.32} is not supported: have its issuer sign with one of {supported}"
        )))
    }

    /// True if the token has the id of this key.
    pub(super) fn names(&self, key: &Jwk) -> bool {
        key.kid.is_some() && self.header.kid == key.kid
    }

    /// Checks audience and time, and says until when the token counts.
    pub(super) fn valid_until(&self, audience: &str) -> Result<Timestamp, Fault> {
        let Claims { aud, exp, nbf, .. } = &self.claims;
        let (now, expires) = (clock::now().0, (exp * 1e3) as u64);
        let problem = if aud.is_null() {
            format!("has no claim `aud`: get one for the audience {audience:?}")
        } else if aud != audience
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
        let Header { alg, kid, .. } = &self.header;
        let fits = (kid.is_none() || *kid == key.kid)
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
            ("PS384", "RSA", _) => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            ("PS512", "RSA", _) => rsa(&signature::RSA_PSS_2048_8192_SHA512),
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
