//! A user's Secret, in the shape of the Service Binding specification.
//!
//! Invariants: a generated token is in the Secret before the cluster learns of it, so none is valid that nobody has. A Secret that
//! was not written for this user is neither used nor changed.

use std::{collections::BTreeMap, time::SystemTime};

use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api, Resource as _, ResourceExt as _,
    api::{ObjectMeta, Patch, PatchParams},
};
use lockstep_authority::Pair;
use lockstep_envelope::AccessKeyId;
use lockstep_model::{
    ClusterVersion,
    subject::{Role, Subject},
};

use super::{
    address::Address,
    definition::{Definition, name, secret_name},
    gateway, restored,
    tokens::{HISTORY_ANNOTATION, History, Tokens},
};
use crate::{
    controllers::{
        cluster::{
            build::{
                AUTHORITIES, ISSUERS, MANAGED_BY_LABEL, MANAGER, TOKEN, authority_secret,
                client_secret,
            },
            certificates::{self, OPERATOR, client_ports::ClientPortsState, service_host},
            ports::{CLIENT_PORT, REDIS_PORT, SQS_PORT},
        },
        external::{Scene, SecretError, tenant::cluster_namespace},
    },
    crd::v1alpha1::{Disposal, Proof, Protocols, SyncUser},
    managed_fields,
    secret::{self, Files},
    token::Token,
};

/// On a Secret: the name of its SyncUser. An owner reference would not do, because a retained Secret has none.
const USER_ANNOTATION: &str = "lockstep.dev/user";
/// The entry that names the cluster's Service if `host` does not.
const SERVICE: &str = "service";
/// The entry by which AWS's clients send the token itself, to whomever they call.
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";

fn unusable(why: impl ToString) -> SecretError {
    SecretError::Unusable(why.to_string())
}

/// Whether the cluster would check this user's credential at all.
pub(super) fn check(user: &SyncUser, scene: &Scene<'_, Definition>) -> Result<(), SecretError> {
    let auth = scene.services.auth.clone().unwrap_or_default();
    if !scene.has_tls || auth.enabled == Some(false) {
        return Err(unusable(
            "the cluster lets everybody do everything: see its spec.tls and spec.auth",
        ));
    }
    if user.spec.authentication.kind == Proof::ServiceAccount
        && auth.service_account_tokens.is_none()
    {
        return Err(unusable("the cluster lacks spec.auth.serviceAccountTokens"));
    }
    Ok(())
}

/// Brings the Secret up to date, and gives the definition its tokens.
pub(super) async fn write(
    user: &SyncUser,
    scene: &Scene<'_, Definition>,
    given: Option<&Token>,
    definition: &mut Definition,
) -> Result<(), SecretError> {
    let (namespace, name) = (user.namespace().unwrap_or_default(), secret_name(user));
    let found = secret::get(scene.client, &namespace, name).await?;
    if found.as_ref().is_some_and(|found| {
        found.annotations().get(USER_ANNOTATION) != user.metadata.name.as_ref()
    }) {
        return Err(unusable(format!(
            "the Secret {name} is not this user's: set spec.secretName to another"
        )));
    }
    if found.is_none() && restored::expects_secret(user) {
        return Err(unusable(format!(
            "this object was restored: waiting briefly for its Secret {name}, before making a new one"
        )));
    }
    let found = found.unwrap_or_default();
    let held = secret::files(found.clone());
    // A token is for one cluster: another one could use it there.
    let host = service_host(&user.spec.cluster_ref.name, cluster_namespace(user));
    let before = held.get(SERVICE).or_else(|| held.get("host"));
    let kept = held.get(TOKEN).filter(|_| before == Some(&host));
    let mut tokens = Tokens::read(user, kept, found.annotations().get(HISTORY_ANNOTATION));
    let now = jiff::Timestamp::now().as_second();
    tokens
        .update(user, given, &definition.tokens, now)
        .map_err(unusable)?;
    // Without its token, a pod had better wait for the Secret.
    if tokens.current.is_some() || user.spec.authentication.kind != Proof::Token {
        let files = entries(user, scene, &held, tokens.current.as_ref()).await?;
        store(user, scene, found, files, &tokens.history).await?;
        restored::note_secret(scene.client, user).await?;
    } else if given.is_none() {
        return Ok(());
    }
    tokens.apply_to(definition);
    Ok(())
}

/// Writes the Secret, unless it was `found` like that.
async fn store(
    user: &SyncUser,
    scene: &Scene<'_, Definition>,
    found: Secret,
    files: Files,
    history: &History,
) -> Result<(), SecretError> {
    let (namespace, name) = (user.namespace().unwrap_or_default(), secret_name(user));
    let mut annotations = BTreeMap::from([(USER_ANNOTATION.to_owned(), user.name_any())]);
    let noted = found.annotations().get(HISTORY_ANNOTATION);
    if noted.is_some() || *history != History::default() {
        let json = serde_json::to_string(history).map_err(unusable)?;
        annotations.insert(HISTORY_ANNOTATION.to_owned(), json);
    }
    let owner = user
        .owner_ref(&())
        .filter(|_| user.spec.deletion_policy == Disposal::Delete);
    if files == secret::files(found.clone())
        && noted == annotations.get(HISTORY_ANNOTATION)
        && found.owner_references() == owner.as_slice()
    {
        return Ok(());
    }
    let mut secret = Secret {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some([(MANAGED_BY_LABEL.to_owned(), MANAGER.to_owned())].into()),
            annotations: Some(annotations),
            owner_references: Some(owner.into_iter().collect()),
            ..ObjectMeta::default()
        },
        type_: Some("servicebinding.io/lockstep".to_owned()),
        data: Some(secret::data(files)),
        ..Secret::default()
    };
    let secrets: Api<Secret> = Api::namespaced(scene.client.clone(), &namespace);
    secret.metadata.resource_version =
        managed_fields::reclaim(&secrets, MANAGER, &found.metadata, &secret.metadata).await?;
    secrets
        .patch(
            name,
            &PatchParams::apply(MANAGER).force(),
            &Patch::Apply(&secret),
        )
        .await?;
    Ok(())
}

/// What the Secret is to hold, given what it has `held`.
async fn entries(
    user: &SyncUser,
    scene: &Scene<'_, Definition>,
    held: &Files,
    token: Option<&Token>,
) -> Result<Files, SecretError> {
    let (cluster, namespace) = (&user.spec.cluster_ref.name, cluster_namespace(user));
    let operator = secret::read(scene.client, namespace, &client_secret(cluster, OPERATOR))
        .await?
        .unwrap_or_default();
    let ports = ClientPortsState::read(&operator);
    let issuers = operator.get(ISSUERS).map_or("", String::as_str);
    let (Some(trusted), Some(operator)) =
        (operator.get(AUTHORITIES), secret::pair(&operator, "tls"))
    else {
        return Err(unusable("the cluster has no certificates"));
    };
    let (service, name) = (service_host(cluster, namespace), name(user));
    let address = Address::new(&ports, &service, user.spec.authentication.kind);
    let host = address.host;
    let mut files = vec![
        ("type", "lockstep".to_owned()),
        ("provider", MANAGER.to_owned()),
        ("endpoint", format!("{host}:{CLIENT_PORT}")),
        (
            "LOCKSTEP_HTTP_ENDPOINTS",
            gateway::endpoints(scene.cluster, host),
        ),
        ("host", host.to_owned()),
        ("port", CLIENT_PORT.to_string()),
        ("username", name.clone()),
        // SDKs also call single nodes, which show the cluster's own certificates.
        (
            AUTHORITIES,
            format!("{trusted}{issuers}{}", ports.authorities),
        ),
    ];
    files.extend((host != service).then(|| (SERVICE, service.clone())));
    if user.spec.authentication.kind == Proof::Tls {
        let pair = certificate(user, scene, &operator, secret::pair(held, "tls")).await?;
        files.extend([("tls.crt", pair.certificate), ("tls.key", pair.key)]);
    }
    files.extend(token.map(|token| (TOKEN, token.reveal().to_owned())));
    let protocols = scene.services.protocols.unwrap_or_default();
    files.extend(variables(protocols, &address, token));
    if protocols.sqs {
        files.extend(aws_credentials(scene, held, &name, token));
    }
    let files = files
        .into_iter()
        .map(|(name, text)| (name.to_owned(), text));
    Ok(files.collect())
}

/// Entries that the clients of other protocols read as their environment, through `envFrom`.
fn variables(
    protocols: Protocols,
    address: &Address<'_>,
    token: Option<&Token>,
) -> Vec<(&'static str, String)> {
    // Any region will do, but the SDKs refuse to call without one.
    const REGION: &str = "us-east-1";
    let (host, http, redis) = (address.host, address.http_scheme(), address.redis_scheme());
    let mut variables = Vec::new();
    if protocols.sqs {
        variables.extend([
            (
                "AWS_ENDPOINT_URL_SQS",
                format!("{http}://{host}:{SQS_PORT}"),
            ),
            ("AWS_REGION", REGION.to_owned()),
            ("AWS_DEFAULT_REGION", REGION.to_owned()),
        ]);
    }
    if protocols.redis {
        let login = token.map(|token| format!("default:{}@", token.percent_encoded()));
        let login = login.unwrap_or_default();
        variables.push(("REDIS_URL", format!("{redis}://{login}{host}:{REDIS_PORT}")));
    }
    variables
}

/// A key pair with which clients sign their requests. Without a token, placeholders: the SDKs need some key.
fn aws_credentials(
    scene: &Scene<'_, Definition>,
    held: &Files,
    user: &str,
    token: Option<&Token>,
) -> Vec<(&'static str, String)> {
    let pair = |id: String, secret: &str| {
        vec![
            ("AWS_ACCESS_KEY_ID", id),
            ("AWS_SECRET_ACCESS_KEY", secret.to_owned()),
        ]
    };
    let mut entries = pair(user.to_owned(), "unused");
    let Some(token) = token.map(Token::reveal) else {
        return entries;
    };
    // Pods may name this entry, so it stays for as long as its token does.
    let has_session_token = held.get(SESSION_TOKEN).is_some_and(|held| held == token);
    // Nodes that still wait for their full stop check no signature.
    let version = scene
        .cluster
        .and_then(|cluster| cluster.status.as_ref()?.cluster_version);
    if has_session_token || version.is_some_and(|version| version < ClusterVersion::V6.0) {
        entries.push((SESSION_TOKEN, token.to_owned()));
        return entries;
    }
    pair(AccessKeyId::of(token).to_string(), token)
}

async fn certificate(
    user: &SyncUser,
    scene: &Scene<'_, Definition>,
    operator: &Pair,
    held: Option<Pair>,
) -> Result<Pair, SecretError> {
    let (cluster, namespace) = (&user.spec.cluster_ref.name, cluster_namespace(user));
    let tls = scene.services.tls.as_ref();
    if tls.is_some_and(|tls| tls.secret_prefix.is_some()) {
        return Err(unusable(
            "the operator issues no certificates for a cluster with spec.tls.secretPrefix: use a token",
        ));
    }
    let given = tls.and_then(|tls| tls.given_authority(cluster));
    let authority = given.unwrap_or_else(|| authority_secret(cluster));
    let authority = secret::read(scene.client, namespace, &authority).await?;
    let authority = authority.and_then(|files| secret::pair(&files, "tls"));
    let authority = authority.ok_or_else(|| unusable("the cluster has no CA"))?;
    let realm = certificates::realm(cluster, namespace).map_err(unusable)?;
    let subject = Subject::new(realm, Role::Client, &name(user)).map_err(unusable)?;
    certificates::renew_user(
        &authority,
        operator,
        &subject,
        held.as_ref(),
        SystemTime::now(),
    )
    .map_err(unusable)
}
