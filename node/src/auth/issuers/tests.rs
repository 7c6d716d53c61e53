//! Which tokens of other issuers are believed.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::{service_accounts::account, *};
use crate::{
    auth::tokens::hash,
    process::{clock, config::OidcConfig},
};

fn token(key: &Ed25519KeyPair, alg: &str, claims: &Value) -> String {
    let signed = [&json!({"alg": alg}), claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    format!(
        "{signed}.{}",
        URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()))
    )
}

#[tokio::test]
async fn a_jwt_needs_the_right_key_issuer_audience_and_time() {
    let [key, forger] =
        [1, 2].map(|seed| Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    let public = URL_SAFE_NO_PAD.encode(key.public_key());
    std::fs::write(
        &file,
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": public}]}).to_string(),
    )
    .unwrap();
    let oidc = Some(OidcConfig {
        issuer: "idp".to_owned(),
        audience: "lockstep".to_owned(),
        jwks: file.path().display().to_string(),
    });
    let issuers = Issuers::new(&AuthConfig {
        oidc,
        ..AuthConfig::default()
    })
    .unwrap();
    let who = async |token: String| {
        Some(
            issuers
                .identify(&token, hash(&token), None)
                .await
                .ok()??
                .name,
        )
    };
    let now = clock::now().0 / 1_000;
    let claims = json!({"iss": "idp", "sub": "ann", "aud": ["other", "lockstep"], "exp": now as f64 + 600.5});
    assert_eq!(
        who(token(&key, "EdDSA", &claims)).await.as_deref(),
        Some("oidc:ann")
    );
    for (key, alg) in [
        (&forger, "EdDSA"),
        (&key, "none"),
        (&key, "HS256"),
        (&key, "ES256"),
    ] {
        assert_eq!(who(token(key, alg, &claims)).await, None, "{alg}");
    }
    for (claim, value) in [
        ("iss", json!("other")),
        ("aud", json!("other")),
        ("aud", Value::Null),
        ("exp", json!(now - 1)),
        ("exp", Value::Null),
        ("nbf", json!(now + 500)),
        ("nbf", json!("later")),
    ] {
        let mut claims = claims.clone();
        claims[claim] = value;
        assert_eq!(who(token(&key, "EdDSA", &claims)).await, None, "{claims}");
    }
}

#[test]
fn a_review_must_confirm_a_service_account_and_our_audience() {
    const NAME: &str = "system:serviceaccount:shop:orders";
    let review = json!({"status": {"authenticated": true, "audiences": ["lockstep"], "user": {"username": NAME}}});
    assert_eq!(account(&review, "lockstep"), Some(NAME));
    for (field, value) in [
        ("authenticated", json!(false)),
        ("audiences", Value::Null),
        ("audiences", json!(["api"])),
        ("user", json!({"username": "admin"})),
    ] {
        let mut review = review.clone();
        review["status"][field] = value;
        assert_eq!(account(&review, "lockstep"), None, "{review}");
    }
}
