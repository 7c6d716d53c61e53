//! `cache ns`: namespaces.
//!
//! Invariant: a change names only what was asked for; other settings stay as they are.

mod redis;

use std::path::Path;

use lockstep_client::{
    Client, Eviction, Namespace, NamespaceDescription, NamespaceSettings, Reason, RequestError,
    WritePolicy,
};

use self::redis::RedisOptions;
use crate::{
    args::{EvictionOption, Format, NamespaceAction, NamespaceOptions, PolicyOption},
    command::{collect, confirm},
    exit::Failure,
    output::Output,
    row::{self, NamespaceExtras as Extras, NamespaceList, NamespaceRemoved},
    span::show,
    table::{Table, printable},
};

fn default_settings(name: &str) -> NamespaceSettings {
    let mut settings = NamespaceSettings::default();
    if name.contains("redis-") {
        // The node has a larger default for Redis databases.
        settings.max_value_bytes = 0;
    }
    settings
}

/// Does what was asked for.
pub(super) async fn act(
    client: &Client,
    action: NamespaceAction,
    output: &Output,
) -> Result<(), Failure> {
    let namespaces = client.namespaces();
    let declares = matches!(action, NamespaceAction::Declare { .. });
    match action {
        NamespaceAction::Create {
            name,
            one_shard,
            spread,
            settings: options,
        }
        | NamespaceAction::Declare {
            name,
            one_shard,
            spread,
            settings: options,
        } => {
            let mut settings = default_settings(&name);
            options.apply(&mut settings)?;
            let redis = RedisOptions::read(&options, &settings, output)?;
            redis.apply(&mut settings);
            let eviction = options.eviction().unwrap_or_default();
            let all = lockstep_client::NamespaceOptions::from(&settings).eviction(eviction);
            let all = options.protect(all.one_shard(one_shard).spread(spread));
            let namespaces = redis.namespaces(client);
            if declares {
                namespaces.declare_with(&name, &all).await?;
                let found = namespaces.describe(&name).await?;
                changed(&found.info.namespace, Extras::of(&found), "exists", output)?;
            } else {
                let created = namespaces.create_with(&name, &all).await?;
                let mut extras = Extras {
                    eviction,
                    one_shard,
                    deletion_protection: options.deletion_protection == Some(true),
                };
                // Without the option, a namespace that existed has kept its protection. Only JSON shows that.
                if options.deletion_protection.is_none() && output.format() == Format::Json {
                    extras = Extras::of(&namespaces.describe(&name).await?);
                }
                changed(&created, extras, "created", output)?;
            }
            redis.check(client, &name, output).await;
            Ok(())
        }
        NamespaceAction::Update { name, settings } => {
            update(client, &name, &settings, output).await
        }
        NamespaceAction::Ls { limit } => list(&client.listing_readable(), limit, output).await,
        NamespaceAction::Describe { name } => {
            let found = namespaces.describe(&name).await?;
            match output.format() {
                Format::Json => output.json(&row::Namespace::with_size(&found)),
                Format::Table => output.write(&in_words(&found, output.has_colour())),
            }
        }
        NamespaceAction::Rm { name, force, yes } => remove(client, name, force, yes, output).await,
    }
}

async fn remove(
    client: &Client,
    name: String,
    force: bool,
    yes: bool,
    output: &Output,
) -> Result<(), Failure> {
    let namespaces = client.namespaces();
    if !yes {
        let count = async { Ok(namespaces.describe(&name).await?.info.keys) };
        confirm::deletion(&format!("namespace {name}"), "key", count, output).await?;
    }
    if force {
        namespaces.force_delete(&name).await?;
    } else {
        namespaces.delete(&name).await?;
    }
    match output.format() {
        Format::Json => output.json(&NamespaceRemoved {
            namespace: name,
            removed: true,
        }),
        Format::Table => output.write(&format!("{} is removed\n", printable(&name))),
    }
}

async fn update(
    client: &Client,
    name: &str,
    settings: &NamespaceOptions,
    output: &Output,
) -> Result<(), Failure> {
    // Whether the options fit depends on the policy that the namespace has.
    let mut present = client.namespaces().describe(name).await?;
    settings.apply(&mut present.info.namespace.settings)?;
    let redis = RedisOptions::read(settings, &present.info.namespace.settings, output)?;
    let namespaces = redis.namespaces(client);
    let change = |of: &mut NamespaceSettings| {
        let _checked = settings.apply(of);
        redis.apply(of);
    };
    let mut options = settings.protect(lockstep_client::NamespaceOptions::new());
    let mut extras = Extras::of(&present);
    if let Some(eviction) = settings.eviction() {
        (options, extras.eviction) = (options.eviction(eviction), eviction);
    }
    if let Some(enabled) = settings.deletion_protection {
        extras.deletion_protection = enabled;
    }
    let updated = namespaces.modify(name, &options, change).await?;
    let how = match updated.revision == present.info.namespace.revision {
        true => "is unchanged",
        false => "is updated",
    };
    changed(&updated, extras, how, output)?;
    redis.check(client, name, output).await;
    Ok(())
}

impl NamespaceOptions {
    fn eviction(&self) -> Option<Eviction> {
        self.eviction.map(|option| match option {
            EvictionOption::None => Eviction::None,
            EvictionOption::Lru => Eviction::Lru,
        })
    }

    const fn protect(
        &self,
        options: lockstep_client::NamespaceOptions,
    ) -> lockstep_client::NamespaceOptions {
        match self.deletion_protection {
            Some(enabled) => options.deletion_protection(enabled),
            None => options,
        }
    }

    fn apply(&self, settings: &mut NamespaceSettings) -> Result<(), Failure> {
        let delay = match settings.write_policy {
            WritePolicy::BackLocal { delay } => delay,
            WritePolicy::Unspecified | WritePolicy::Back | WritePolicy::Through => {
                WritePolicy::DEFAULT_DELAY
            }
        };
        let delay = self.write_back_delay.unwrap_or(delay);
        match self.write_policy {
            Some(PolicyOption::Back) => settings.write_policy = WritePolicy::Back,
            Some(PolicyOption::Through) => settings.write_policy = WritePolicy::Through,
            Some(PolicyOption::BackLocal) => {
                settings.write_policy = WritePolicy::BackLocal { delay };
            }
            None => {}
        }
        match (&mut settings.write_policy, self.write_back_delay) {
            (WritePolicy::BackLocal { delay: old }, _) => *old = delay,
            (WritePolicy::Unspecified | WritePolicy::Back | WritePolicy::Through, None) => {}
            (WritePolicy::Unspecified | WritePolicy::Back | WritePolicy::Through, Some(_)) => {
                return Err(Failure::Usage(
                    "--write-back-delay requires --write-policy back-local".to_owned(),
                ));
            }
        }
        if let Some(ttl) = self.default_ttl {
            settings.default_ttl = ttl.0;
        }
        if let Some(bytes) = self.max_value_bytes {
            settings.max_value_bytes = bytes;
        }
        if let Some(bytes) = self.max_bytes {
            settings.max_bytes = (bytes > 0).then_some(bytes);
        }
        settings.require_encryption = self
            .require_encryption
            .unwrap_or(settings.require_encryption);
        settings.near_cache = self.near_cache.unwrap_or(settings.near_cache);
        Ok(())
    }
}

/// Has the password of a Redis.
pub(super) const PASSWORD_VARIABLE: &str = "LOCKSTEP_REDIS_PASSWORD";

pub(super) fn read(option: &str, path: &Path) -> Result<String, Failure> {
    crate::text_file::read(path).map_err(|error| {
        Failure::Usage(format!("{option}: cannot read {}: {error}", path.display()))
    })
}

fn changed(
    namespace: &Namespace,
    extras: Extras,
    how: &str,
    output: &Output,
) -> Result<(), Failure> {
    match output.format() {
        Format::Json => output.json(&row::Namespace::new(namespace, extras)),
        Format::Table => output.write(&format!("{} {how}\n", printable(&namespace.name))),
    }
}

async fn list(client: &Client, limit: u32, output: &Output) -> Result<(), Failure> {
    let namespaces = client.namespaces();
    let page = |rows, token: String| {
        let namespaces = namespaces.clone();
        async move { namespaces.list(rows, &token).await }
    };
    let (listed, truncated) = collect(limit, page).await?;
    let mut found = Vec::with_capacity(listed.len());
    for namespace in &listed {
        match namespaces.describe(&namespace.name).await {
            Ok(info) => found.push(info),
            // Removed meanwhile.
            Err(RequestError::Refused(error)) if error.reason == Reason::NamespaceNotFound => {}
            Err(error) => return Err(error.into()),
        }
    }
    match output.format() {
        Format::Json => output.json(&NamespaceList {
            namespaces: found.iter().map(row::Namespace::with_size).collect(),
            truncated,
        })?,
        Format::Table => {
            let mut table = Table::new(["NAMESPACE", "KEYS", "BYTES", "WRITES", "LIVES"]);
            for NamespaceDescription { info, .. } in &found {
                let settings = &info.namespace.settings;
                table.row([
                    info.namespace.name.as_str().into(),
                    info.keys.into(),
                    info.bytes.into(),
                    row::write_policy(settings.write_policy).into(),
                    life(settings).into(),
                ]);
            }
            output.write(&table.render(output.has_colour()))?;
            if found.is_empty() {
                output.progress("there is no namespace: `cache ns create NAME` makes one");
            }
        }
    }
    if truncated {
        output.hint(format_args!(
            "only the first {limit} are shown: raise --limit"
        ));
    }
    Ok(())
}

fn life(settings: &NamespaceSettings) -> String {
    settings.default_ttl.map_or("for ever".to_owned(), show)
}

fn in_words(found: &NamespaceDescription, colour: bool) -> String {
    let info = &found.info;
    let settings = &info.namespace.settings;
    let mut table = Table::new(["SETTING", "VALUE"]);
    let policy = row::write_policy(settings.write_policy).to_owned();
    table.row(["write policy".into(), policy.into()]);
    if let WritePolicy::BackLocal { delay } = settings.write_policy {
        table.row(["write-back delay".into(), show(delay).into()]);
    }
    let bound = settings.max_bytes;
    let one_shard = match (found.one_shard, found.spread) {
        (true, _) => "true",
        (false, true) => "false",
        (false, false) => "by default",
    };
    for (name, value) in [
        ("default TTL", life(settings)),
        ("max value bytes", settings.max_value_bytes.to_string()),
        (
            "max bytes in a shard",
            bound.map_or("none".to_owned(), |bytes| bytes.to_string()),
        ),
        ("eviction", found.eviction.as_str().to_owned()),
        (
            "requires encryption",
            settings.require_encryption.to_string(),
        ),
        ("near cache", settings.near_cache.to_string()),
        ("one shard", one_shard.to_owned()),
        ("deletion protection", found.deletion_protection.to_string()),
    ] {
        table.row([name.into(), value.into()]);
    }
    if let Some(redis) = &settings.redis {
        table.row(["Redis".into(), printable(&redis.url).into()]);
    }
    if let Some(status) = &info.redis {
        let unsaved = format!(
            "{} keys, {} bytes",
            status.unsaved_keys, status.unsaved_bytes
        );
        table.row(["Redis may lack".into(), unsaved.into()]);
        let state = match &status.failure {
            None => "ready".to_owned(),
            Some((reason, words)) => format!("{}: {}", reason.as_str(), printable(words)),
        };
        table.row(["Redis is".into(), state.into()]);
    }
    let mut text = format!(
        "{}: {} keys, {} bytes, revision {}",
        printable(&info.namespace.name),
        info.keys,
        info.bytes,
        info.namespace.revision
    );
    if let Some(manager) = &info.namespace.manager {
        text += &format!(", managed by {}", printable(manager));
    }
    text + "\n\n" + &table.render(colour)
}
