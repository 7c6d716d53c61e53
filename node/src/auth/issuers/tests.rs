//! Which tokens of other issuers are believed.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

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

fn publish(file: &NamedTempFile, key: &Ed25519KeyPair) {
    let public = URL_SAFE_NO_PAD.encode(key.public_key());
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": public}]});
    std::fs::write(file, keys.to_string()).unwrap();
}

/// An issuer that has published the first of two keys.
fn issuer(groups_claim: &str) -> (Arc<Issuers>, [Ed25519KeyPair; 2], NamedTempFile) {
    let keys = [1, 2].map(|seed| Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap());
    let file = NamedTempFile::new().unwrap();
    publish(&file, &keys[0]);
    let oidc = Some(OidcConfig {
        issuer: "idp".to_owned(),
        audience: "lockstep".to_owned(),
        jwks: file.path().display().to_string(),
        groups_claim: groups_claim.to_owned(),
    });
    let config = AuthConfig {
        oidc,
        ..AuthConfig::default()
    };
    (Arc::new(Issuers::new(&config).unwrap()), keys, file)
}

fn claims() -> Value {
    let expires = (clock::now().0 / 1_000) as f64 + 600.5;
    json!({"iss": "idp", "sub": "ann", "aud": ["other", "lockstep"], "exp": expires})
}

/// The caller's names, or why it is refused. Retries as clients do.
async fn who(issuers: &Arc<Issuers>, token: String) -> Result<String, String> {
    loop {
        match issuers.identify(&token, hash(&token), None).await {
            Ok(found) => return Ok(found.unwrap().names().collect::<Vec<_>>().join(" ")),
            Err(fault) if fault.code == Code::Unavailable => tokio::task::yield_now().await,
            Err(fault) => return Err(fault.message),
        }
    }
}

#[tokio::test]
async fn a_jwt_needs_the_right_key_issuer_audience_and_time() {
    let (issuers, [key, forger], _file) = issuer("groups");
    for (key, alg, cause) in [
        (&forger, "EdDSA", "no key"),
        (&key, "none", "algorithm none"),
        (&key, "HS256", "algorithm HS256"),
        (&key, "ES512", "algorithm ES512"),
        (&key, "ES256", "no key"),
    ] {
        let why = who(&issuers, token(key, alg, &claims())).await.unwrap_err();
        assert!(why.contains(cause), "{alg}: {why}");
    }
    assert_eq!(
        who(&issuers, token(&key, "EdDSA", &claims()))
            .await
            .unwrap(),
        "oidc:ann"
    );
    let now = clock::now().0 / 1_000;
    for (claim, value, cause) in [
        ("iss", json!("other"), "not trusted"),
        ("sub", Value::Null, "`sub`"),
        ("aud", json!("other"), "another audience"),
        ("aud", Value::Null, "`aud`"),
        ("exp", json!(now - 1), "expired"),
        ("exp", Value::Null, "`exp`"),
        ("nbf", json!(now + 500), "not valid yet"),
        ("nbf", json!("later"), "`nbf`"),
    ] {
        let mut claims = claims();
        claims[claim] = value;
        let why = who(&issuers, token(&key, "EdDSA", &claims))
            .await
            .unwrap_err();
        assert!(why.contains(cause), "{claims}: {why}");
    }
}

#[tokio::test]
async fn a_key_that_is_published_just_after_a_read_gets_no_final_refusal() {
    let (issuers, [old, new], file) = issuer("groups");
    who(&issuers, token(&old, "EdDSA", &claims()))
        .await
        .unwrap();
    publish(&file, &new);
    assert_eq!(
        who(&issuers, token(&new, "EdDSA", &claims()))
            .await
            .unwrap(),
        "oidc:ann"
    );
}

#[tokio::test]
async fn groups_come_from_the_configured_claim() {
    let mut claims = claims();
    claims["groups"] = json!(["On Call", "On%20Call", 7]);
    claims["realm"] = json!({"role": "ops"});
    for (claim, names) in [
        (
            "groups",
            "oidc:ann oidc-group:On%20Call oidc-group:On%2520Call",
        ),
        ("/realm/role", "oidc:ann oidc-group:ops"),
        ("teams", "oidc:ann"),
    ] {
        let (issuers, [key, _], _file) = issuer(claim);
        assert_eq!(
            who(&issuers, token(&key, "EdDSA", &claims)).await.unwrap(),
            names
        );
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
