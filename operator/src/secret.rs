//! The entries of Secrets, as text.
//!
//! Invariant: a Secret is read by its name, in one namespace; none is listed or cached.

use std::collections::BTreeMap;

use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{Api, Client};
use lockstep_authority::Pair;

/// What a Secret holds.
pub(crate) type Files = BTreeMap<String, String>;

/// Whether an object can have this name. Any other text could change the path of a request.
pub(crate) fn is_name(name: &str) -> bool {
    let is_plain = |sign: char| sign.is_ascii_lowercase() || sign.is_ascii_digit();
    name.starts_with(is_plain)
        && name
            .chars()
            .all(|sign| is_plain(sign) || "-.".contains(sign))
}

pub(crate) async fn get(
    client: &Client,
    namespace: &str,
    name: &str,
) -> kube::Result<Option<Secret>> {
    if !is_name(name) {
        return Ok(None);
    }
    let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
    secrets.get_opt(name).await
}

pub(crate) async fn read(
    client: &Client,
    namespace: &str,
    name: &str,
) -> kube::Result<Option<Files>> {
    Ok(get(client, namespace, name).await?.map(files))
}

pub(crate) fn files(secret: Secret) -> Files {
    let data = secret.data.unwrap_or_default().into_iter();
    data.filter_map(|(name, value)| Some((name, String::from_utf8(value.0).ok()?)))
        .collect()
}

pub(crate) fn data(
    files: impl IntoIterator<Item = (String, String)>,
) -> BTreeMap<String, ByteString> {
    let files = files.into_iter();
    files
        .map(|(name, text)| (name, ByteString(text.into_bytes())))
        .collect()
}

/// The entries `NAME.crt` and `NAME.key`.
pub(crate) fn pair(files: &Files, name: &str) -> Option<Pair> {
    Some(Pair {
        certificate: files.get(&format!("{name}.crt"))?.clone(),
        key: files.get(&format!("{name}.key"))?.clone(),
    })
}
