//! `cache import`: copies a running Redis.
//!
//! Invariant: Redis is only read, and each key arrives whole or not at all. So an import can be repeated.

mod address;
mod database;
mod decode;
mod key;
mod report;
mod server;
mod source;
mod stream;
mod target;

use lockstep_client::{Client, NamespaceOptions, Reason, RequestError, WritePolicy};
use lockstep_model::cache::id::MAX_VALUE_BYTES;

use self::{
    address::Address,
    database::DatabaseImport,
    report::Report,
    server::{DATABASES, Server},
    source::Source,
    target::Target,
};
use crate::{args::ImportOptions, child::signals::Signals, exit::Failure, output::Output};

/// Copies all databases; the exit code.
pub(super) async fn import(
    client: &Client,
    options: &ImportOptions,
    output: &Output,
) -> Result<u8, Failure> {
    let address = Address::new(options)?;
    if options.into.is_some() && address.database.is_none() {
        let words = "--into takes one database: end the URL with its number, such as /0";
        return Err(Failure::Usage(words.to_owned()));
    }
    let mut server = Server::connect(address).await?;
    if server.is_cluster() {
        output.hint("warning: this node of a Redis Cluster has only some of the keys: import from each primary");
    }
    let databases = server.databases().await?;
    let mut import = Import {
        client,
        options,
        source: Source::new(server),
        report: Report::new(output),
        signals: Signals::listen()?,
    };
    for (number, keys) in databases {
        if let Err(failure) = Box::pin(import.database(number, keys)).await {
            if !import.report.is_empty() {
                import.report.print()?;
            }
            return Err(failure);
        }
    }
    import.report.print()
}

struct Import<'a> {
    client: &'a Client,
    options: &'a ImportOptions,
    source: Source,
    report: Report<'a>,
    signals: Signals,
}

impl Import<'_> {
    async fn database(&mut self, number: u32, keys: u64) -> Result<(), Failure> {
        let options = self.options;
        let namespace = options
            .into
            .clone()
            .unwrap_or_else(|| format!("redis-{number}"));
        if number >= DATABASES && options.into.is_none() {
            self.report.begin(number, "", keys);
            let reason =
                format!("the Redis port has {DATABASES} databases: import this one with --into");
            self.report.not_copied(b"*", reason);
            self.report.current.not_copied = keys;
            self.report.end();
            return Ok(());
        }
        let had_keys = Box::pin(prepare(self.client, &namespace, keys > 0)).await?;
        if keys == 0 && !had_keys {
            return Ok(());
        }
        self.source.server.select(number).await?;
        self.report.begin(number, &namespace, keys);
        let mut database = DatabaseImport {
            source: &mut self.source,
            report: &mut self.report,
            target: Target::new(self.client.cache(namespace)),
            prefix: &options.prefix,
            pending: Vec::new(),
        };
        let work = Box::pin(async {
            database.copy().await?;
            match had_keys {
                true => database.find_extra(options.prune).await,
                false => Ok(()),
            }
        });
        let done = tokio::select! {
            done = work => done,
            signal = self.signals.ending() => Err(Failure::Interrupted { signal }),
        };
        database.target.discard().await;
        self.report.end();
        done
    }
}

/// Creates a namespace that is needed, as the Redis port would. Whether it has keys.
async fn prepare(client: &Client, name: &str, is_needed: bool) -> Result<bool, Failure> {
    let namespaces = client.namespaces();
    if is_needed {
        let options = NamespaceOptions::new()
            .one_shard(true)
            .write_policy(WritePolicy::Through)
            .max_value_bytes(u32::try_from(MAX_VALUE_BYTES).unwrap_or(u32::MAX));
        namespaces.declare_with(name, &options).await?;
    }
    let unused = [Reason::NamespaceNotFound, Reason::PermissionDenied];
    match namespaces.describe(name).await {
        Ok(found) if is_needed && found.spread => Err(Failure::Other(format!(
            "namespace {name} spreads its keys over shards: delete it, or choose another with --into"
        ))),
        Ok(found) => Ok(found.info.keys > 0),
        Err(RequestError::Refused(it)) if !is_needed && unused.contains(&it.reason) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
