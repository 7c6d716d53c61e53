//! A namespace's Redis as clients see it: its settings, and whether it can be used.
//!
//! Invariant: a password or a client certificate goes to no other server than the one that it was given for.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use lockstep_model::{
    NodeId, ShardId,
    cache::{
        id::{NamespaceId, NamespaceName},
        store::{
            Definition,
            redis::{MAX_REDIS_TEXT, Password, Redis, Text},
        },
    },
};
use lockstep_proto::{cache::v1 as pb, raft::v2 as wire};
use tokio::time::timeout;

use super::convert::failure;
use crate::{
    error::fault::Fault,
    net::transport::tls,
    service::{
        cache::coherence::redis::{Address, Session},
        context::NodeContext,
    },
};

/// How long a leader may take to say how it gets on with Redis; it is left out then.
const PATIENCE: Duration = Duration::from_secs(1);

/// The Redis behind a namespace. One that is changed had `present`.
///
/// # Errors
/// If a setting is malformed, or the namespace began with another kind of memory.
pub(super) fn settings(
    namespace: &NamespaceName,
    wire: Option<pb::Redis>,
    present: Option<&Definition>,
) -> Result<Option<Redis>, Fault> {
    if let Some(present) = present
        && present.redis.is_some() != wire.is_some()
    {
        let words = "must stay as it is: a namespace is created with a Redis, or never has one; create another";
        return Err(Fault::invalid("settings.redis", words));
    }
    let Some(wire) = wire else { return Ok(None) };
    // `a` and `a:b` would write the same strings there.
    if present.is_none() && namespace.as_str().contains(':') {
        let words = "must have no colon with a Redis behind it: what the keys are called there begins with the name and a colon";
        return Err(Fault::invalid("name", words));
    }
    let address = Address::parse(&wire.url).map_err(|bad| invalid("url", bad.to_string()))?;
    let authorities = without_bom(&wire.authorities);
    let identity = [&wire.client_certificate, &wire.client_key].map(|pem| without_bom(pem));
    let identity = identity.join("\n").trim().to_owned();
    check_tls(&address, authorities, &identity)?;
    let present = present.and_then(|present| present.redis.as_ref());
    let present = present.filter(|present| {
        Address::parse(present.url.as_str()).is_ok_and(|before| address.inherits_from(&before))
    });
    let secret = |name, given: String, kept: Option<&Password>| match kept {
        Some(kept) if given.is_empty() => Ok(kept.clone()),
        Some(_) | None => text(name, given).map(Password::new),
    };
    Ok(Some(Redis {
        url: text("url", wire.url.clone())?,
        password: secret(
            "password",
            wire.password.clone(),
            present.map(|it| &it.password),
        )?,
        authorities: text("authorities", authorities.to_owned())?,
        identity: secret(
            "client_certificate",
            identity,
            present.map(|it| &it.identity),
        )?,
        prefix: text("prefix", format!("{namespace}:"))?,
    }))
}

fn check_tls(address: &Address, authorities: &str, identity: &str) -> Result<(), Fault> {
    const NEEDS_TLS: &str = "belongs to an address with rediss://: leave it out";
    match (address.is_secure, authorities, identity) {
        (false, "", "") => Ok(()),
        (false, "", _) => Err(invalid("client_certificate", NEEDS_TLS)),
        (false, ..) => Err(invalid("authorities", NEEDS_TLS)),
        (true, ..) if tls::authorities(authorities).is_none() => {
            let words =
                "must have the certificate, in PEM, of who signs the server's, or the server's own";
            Err(invalid("authorities", words))
        }
        (true, _, "") => Ok(()),
        (true, ..) => {
            let read = tls::client_identity(identity).map(drop);
            read.map_err(|words| invalid("client_certificate", words))
        }
    }
}

fn without_bom(pem: &str) -> &str {
    pem.trim_start_matches('\u{feff}')
}

fn invalid(name: &str, words: impl Into<String>) -> Fault {
    Fault::invalid(format!("settings.redis.{name}"), words)
}

fn text(name: &str, text: String) -> Result<Text, Fault> {
    Text::new(text)
        .ok_or_else(|| invalid(name, format!("must have at most {MAX_REDIS_TEXT} bytes")))
}

/// Whether a Redis can be read and written now, and why not: as this node finds it, and as the shards' leaders do.
pub(super) async fn status(
    context: &NodeContext,
    namespace: NamespaceId,
    redis: &Redis,
) -> pb::RedisStatus {
    let own = async {
        let mut session = Session::open(redis).await?;
        session.check_reading().await?;
        session.check_writing().await
    };
    let directory = context.directory();
    let leaders = directory
        .data_shards()
        .filter_map(|shard| directory.leader(shard));
    let leaders = leaders.collect::<BTreeSet<_>>().into_iter();
    let asked = leaders.map(|leader| failure_at(context, leader, namespace));
    let (own, others) = tokio::join!(own, join_all(asked));
    let own = own.err().map(|error| failure(error.into()));
    pb::RedisStatus {
        failure: own.or_else(|| others.into_iter().flatten().next()),
        ..pb::RedisStatus::default()
    }
}

async fn failure_at(
    context: &NodeContext,
    node: NodeId,
    namespace: NamespaceId,
) -> Option<pb::Failure> {
    let record = context.directory().node(node)?;
    let mut found = if node == context.directory().me {
        failure_here(context, namespace)?
    } else {
        let peer = context.peers().get(node, &record.peer_address).ok()?;
        let request = wire::InspectCacheLineRequest {
            to: Some(context.peers().addressee(node, ShardId::META)),
            namespace_id: namespace.0,
            // Any key of the namespace will do.
            key: bytes::Bytes::from_static(b"-"),
        };
        let limit = peer.liveness.allow(PATIENCE);
        let answer = timeout(limit, peer.client().inspect_cache_line(request)).await;
        answer.ok()?.ok()?.into_inner().redis_failure?
    };
    found.message = format!("{}: {}", record.name, found.message);
    Some(found)
}

/// Why a shard that is led here cannot use the Redis behind a namespace.
pub(super) fn failure_here(context: &NodeContext, namespace: NamespaceId) -> Option<pb::Failure> {
    let homes = context.cache.homes.all();
    let found = homes.iter().find_map(|home| home.redis_failure(namespace));
    found.map(failure)
}
