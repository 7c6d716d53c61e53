//! Defining the namespaces of the cache. Each operation takes the namespace's `name`.
//!
//! Settings are `writePolicy` (`back`, `through`, or `back-local` with `writeDelay`), `defaultTtl`, `maxValueBytes`,
//! `maxBytes`, `eviction` (`none` or `lru`), `nearCache`, `requireEncryption`, `oneShard`, `spread` and
//! `deletionProtection`. Infinity removes a limit.
//!
//! Invariant: a setting that is left out has its default in a new namespace, and stays as it is in an update.

use std::time::Duration;

use lockstep_client::{Client, Eviction, NamespaceOptions, Namespaces, WritePolicy};

use crate::{
    Error,
    arguments::Limit,
    call::{Call, Started, run},
};

fn named(call: &mut Call) -> Result<(Namespaces, String), Error> {
    Ok((call.this::<Client>()?.namespaces(), call.required("name")?))
}

fn settings(call: &mut Call) -> Result<NamespaceOptions, Error> {
    let mut it = NamespaceOptions::new();
    it = call.apply("defaultTtl", it, |it, Limit::<Duration>(ttl)| {
        it.default_ttl(ttl)
    })?;
    it = call.apply("maxValueBytes", it, NamespaceOptions::max_value_bytes)?;
    it = call.apply("maxBytes", it, |it, Limit::<u64>(most)| it.max_bytes(most))?;
    it = call.apply("nearCache", it, NamespaceOptions::near_cache)?;
    it = call.apply(
        "requireEncryption",
        it,
        NamespaceOptions::require_encryption,
    )?;
    it = call.apply("oneShard", it, NamespaceOptions::one_shard)?;
    it = call.apply("spread", it, NamespaceOptions::spread)?;
    it = call.apply(
        "deletionProtection",
        it,
        NamespaceOptions::deletion_protection,
    )?;
    if let Some(eviction) = call.choice(
        "eviction",
        &[("none", Eviction::None), ("lru", Eviction::Lru)],
    )? {
        it = it.eviction(eviction);
    }
    let policies = [
        ("back", Some(WritePolicy::Back)),
        ("through", Some(WritePolicy::Through)),
        ("back-local", None),
    ];
    Ok(
        match (
            call.choice("writePolicy", &policies)?,
            call.optional("writeDelay")?,
        ) {
            (None, None) => it,
            (Some(Some(policy)), None) => it.write_policy(policy),
            (Some(None), Some(delay)) => it.write_policy(WritePolicy::BackLocal { delay }),
            _ => {
                return Err(Error::invalid(
                    "give writeDelay with the writePolicy back-local, and only then",
                ));
            }
        },
    )
}

/// Settings. Creates the namespace, unless one of this name exists.
pub(super) fn declare(call: &mut Call) -> Started {
    let ((namespaces, name), settings) = (named(call)?, settings(call)?);
    run(async move { Ok(namespaces.declare_with(&name, &settings).await.map(drop)?) })
}

/// Settings. Fails if the namespace exists with others.
pub(super) fn create(call: &mut Call) -> Started {
    let ((namespaces, name), settings) = (named(call)?, settings(call)?);
    run(async move { Ok(namespaces.create_with(&name, &settings).await.map(drop)?) })
}

/// Settings.
pub(super) fn update(call: &mut Call) -> Started {
    let ((namespaces, name), settings) = (named(call)?, settings(call)?);
    run(async move { Ok(namespaces.change_with(&name, &settings).await.map(drop)?) })
}

pub(super) fn delete(call: &mut Call) -> Started {
    let (namespaces, name) = named(call)?;
    run(async move { Ok(namespaces.delete(&name).await?) })
}
