//! `INFO`, `CONFIG`, `ROLE` and `WAIT`: the state of the server, in Redis's terms.
//!
//! Invariant: they show only databases that the caller may read, and create none. A plain `INFO` is answered also
//! without the cluster, because clients ask before they use a connection.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use lockstep_model::rule::What;
use tokio::time::timeout;

use super::{Session, tenant::DATABASES};
use crate::{
    auth::{Service, Verb},
    error::fault::Fault,
    frontend::redis::request::Limits,
    service::{
        broker::Classes,
        cache::{definitions, program::Database},
        recorder::slow_log::MAX_ENTRIES,
        redis::{
            commands::{REDIS_VERSION, split, word},
            glob::Glob,
            number,
            reply::{Error, Outcome, Reply},
        },
    },
};

/// How long `INFO` waits for the cluster before it leaves out what only that knows. Clients' handshakes allow 5 s.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);
/// The one section that a plain `INFO` leaves out.
const COMMAND_STATS: &str = "Commandstats";
const SECTIONS: [&str; 9] = [
    "Server",
    "Clients",
    "Memory",
    "Persistence",
    "Stats",
    "Replication",
    COMMAND_STATS,
    "Cluster",
    "Keyspace",
];
/// The one setting that `CONFIG SET` changes.
const NOTIFICATIONS: &str = "notify-keyspace-events";
const SECONDS_PER_DAY: u64 = 86_400;

impl Session {
    pub(super) async fn info(&self, args: &[Bytes]) -> Reply {
        let is_wanted = |section: &&str| {
            let is_default = *section != COMMAND_STATS;
            let default = if is_default { "default" } else { section };
            let names = [*section, default, "all", "everything"].map(str::as_bytes);
            let names_it = |asked: &Bytes| names.iter().any(|it| asked.eq_ignore_ascii_case(it));
            (args.is_empty() && is_default) || args.iter().any(names_it)
        };
        let mut sections = Vec::new();
        for name in SECTIONS.into_iter().filter(is_wanted) {
            sections.push(self.section(name));
        }
        Reply::Text(join_all(sections).await.join("\r\n"))
    }

    async fn section(&self, name: &str) -> String {
        let (own, shared) = (self.node_lines(name), self.cluster_lines(name));
        let shared = timeout(CLUSTER_TIMEOUT, shared).await.ok();
        let shared = shared.and_then(Result::ok).unwrap_or_default();
        format!("# {name}\n{own}{shared}").replace('\n', "\r\n")
    }

    fn node_lines(&self, section: &str) -> String {
        let clients = &self.client.clients;
        let uptime = clients.started.elapsed().as_secs();
        match section {
            "Server" => format!(
                "redis_version:{REDIS_VERSION}\nredis_mode:standalone\nlockstep_version:{}\nos:Linux\narch_bits:{}\n\
                 uptime_in_seconds:{uptime}\nuptime_in_days:{}\n",
                crate::build_info::version(),
                usize::BITS,
                uptime / SECONDS_PER_DAY,
            ),
            "Clients" => format!("connected_clients:{}\n", clients.connected()),
            "Memory" => {
                let node = self.services.entry.resources().unwrap_or_default();
                let sizes = [
                    size_lines("used_memory", node.memory_data_bytes),
                    size_lines("used_memory_rss", node.memory_bytes),
                    size_lines("maxmemory", node.memory_watermark_bytes),
                ];
                sizes.concat()
            }
            "Persistence" => "loading:0\naof_enabled:1\n".to_owned(),
            "Stats" => format!("total_connections_received:{}\n", clients.accepted()),
            "Replication" => "role:master\nconnected_slaves:0\n".to_owned(),
            "Cluster" => "cluster_enabled:0\n".to_owned(),
            _ => String::new(),
        }
    }

    async fn cluster_lines(&self, section: &str) -> Result<String, Fault> {
        Ok(match section {
            "Clients" => match self.readable(&self.selected.namespace).await? {
                Some(database) => format!("blocked_clients:{}\n", database.waiters().await?),
                None => "blocked_clients:0\n".to_owned(),
            },
            "Memory" => format!("maxmemory_policy:{}\n", self.eviction_policy().await?),
            COMMAND_STATS => Box::pin(self.command_stats()).await?,
            "Keyspace" => {
                let databases = self.readable_databases().await?;
                let lines = databases
                    .iter()
                    .map(|(number, it)| keyspace_line(*number, it));
                try_join_all(lines).await?.concat()
            }
            _ => String::new(),
        })
    }

    /// With their numbers. One that cannot be opened is left out.
    async fn readable_databases(&self) -> Result<Vec<(u8, Database)>, Fault> {
        let context = self.services.entry.context()?;
        let names = definitions::names(&context, &self.tenant.prefix).await?;
        let numbers = (0..DATABASES).filter(|it| names.contains(&self.tenant.namespace(*it)));
        let opened = numbers.map(|number| async move {
            let database = self.readable(&self.tenant.namespace(number)).await;
            Some((number, database.ok()??))
        });
        Ok(join_all(opened).await.into_iter().flatten().collect())
    }

    /// True if a database that the caller may read evicts keys.
    pub(super) async fn sees_eviction(&self) -> Result<bool, Fault> {
        let databases = self.readable_databases().await?;
        Ok(databases.iter().any(|(_, it)| it.evicts()))
    }

    /// None if there is no such database, or the caller may not read it.
    async fn readable(&self, namespace: &str) -> Result<Option<Database>, Fault> {
        let access = self.caller().map(|it| it.access(Service::Cache, "info"));
        if !access.is_some_and(|it| it.may_see(&What::Name(namespace.as_bytes()))) {
            return Ok(None);
        }
        self.open(namespace).await
    }

    async fn eviction_policy(&self) -> Result<&'static str, Fault> {
        Ok(match self.readable(&self.selected.namespace).await? {
            Some(database) if database.evicts() => "allkeys-lru",
            Some(_) | None => "noeviction",
        })
    }

    pub(super) async fn config(&self, args: &[Bytes]) -> Outcome {
        let ([name], patterns) = split(args)?;
        match (word(name).as_str(), patterns) {
            ("get", _) => {}
            ("set", [setting, value]) if word(setting) == NOTIFICATIONS => {
                return self.set_notifications(value).await;
            }
            _ => return Err(Error::subcommand("CONFIG", name)),
        }
        let policy = self.eviction_policy().await?;
        let node = self.services.entry.resources().unwrap_or_default();
        let context = self.services.entry.context()?;
        context.broker.wait_for_snapshots().await;
        let notifications = context.broker.notifications(self.database_id());
        let slow = self.services.entry.recorder().slow_log.threshold();
        let slow = slow.as_micros();
        let mut settings = vec![
            ("appendfsync", Reply::bulk("always")),
            ("appendonly", Reply::bulk("yes")),
            ("cluster-enabled", Reply::bulk("no")),
            ("databases", Reply::bulk(DATABASES.to_string())),
            (
                "maxmemory",
                Reply::bulk(node.memory_watermark_bytes.to_string()),
            ),
            ("maxmemory-policy", Reply::bulk(policy)),
            (NOTIFICATIONS, Reply::bulk(notifications.to_string())),
            (
                "proto-max-bulk-len",
                Reply::bulk(Limits::CLIENT.bytes.to_string()),
            ),
            ("save", Reply::bulk("")),
            ("slowlog-log-slower-than", Reply::bulk(slow.to_string())),
            ("slowlog-max-len", Reply::bulk(MAX_ENTRIES.to_string())),
            ("timeout", Reply::bulk("0")),
        ];
        let mut found = Vec::new();
        for pattern in patterns {
            let pattern = pattern.to_ascii_lowercase();
            let pattern = Glob::new(&pattern)?;
            let matching = settings.extract_if(.., |(name, _)| pattern.matches(name.as_bytes()));
            found.extend(matching.map(|(name, value)| (Reply::bulk(name), value)));
        }
        Ok(Reply::Map(found))
    }

    /// Redis has one setting for all databases. Here it reaches those that the caller may use. A caller that may only read
    /// the selected database, such as Traefik, can add classes to it, but take none from other listeners.
    async fn set_notifications(&self, value: &[u8]) -> Outcome {
        if value.contains(&b'm') {
            return Err(Error::new(
                "Lockstep does not serve the class m of notify-keyspace-events: leave it out",
            ));
        }
        let classes = Classes::parse(value).ok_or(Error::fixed(
            "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class character. Use 'Ag$lshzxeKEtmdn'.",
        ))?;
        self.may("config", false)?;
        let context = self.services.entry.context()?;
        let (broker, router) = (&context.broker, self.services.entry.router()?);
        broker.wait_for_snapshots().await;
        let (scope, present) = (
            self.scope(Verb::Use),
            broker.notifications(self.database_id()),
        );
        let databases = if scope.allowed.overlaps(scope.selected) || !classes.includes(present) {
            self.may("config", true)?;
            scope.allowed
        } else if classes == present {
            return Ok(Reply::OK);
        } else {
            scope.selected
        };
        Box::pin(broker.set_notifications(&router, (scope.tenant, databases), classes)).await?;
        Ok(Reply::OK)
    }

    /// `WAIT`, or with three arguments `WAITAOF`. An acknowledged write is on a majority's disks, so neither waits.
    pub(super) fn wait(&self, args: &[Bytes]) -> Outcome {
        for argument in args {
            if number::argument(argument)? < 0 {
                return Err(Error::new("value is out of range, must be positive"));
            }
        }
        let context = self.services.entry.context()?;
        let directory = context.directory();
        let copies = directory
            .data_shards()
            .map(|it| directory.replicas(it).len());
        let followers = Reply::count(copies.min().unwrap_or(1) / 2);
        Ok(match args {
            [_, _] => followers,
            _ => Reply::Array(vec![Reply::Integer(1), followers]),
        })
    }
}

async fn keyspace_line(number: u8, database: &Database) -> Result<String, Fault> {
    let count = database.count_at_once().await?;
    let (expires, mean) = (count.expiring, count.mean_ttl.0);
    Ok(match count.keys {
        0 => String::new(),
        keys => format!("db{number}:keys={keys},expires={expires},avg_ttl={mean}\n"),
    })
}

/// Every node takes writes.
pub(super) fn role() -> Reply {
    let no_replicas = Reply::Array(Vec::new());
    Reply::Array(vec![Reply::bulk("master"), Reply::Integer(0), no_replicas])
}

fn size_lines(name: &str, bytes: u64) -> String {
    let (unit, size) = match bytes >> 30 {
        0 => ('M', 1 << 20),
        _ => ('G', 1 << 30),
    };
    let scaled = bytes as f64 / f64::from(size);
    format!("{name}:{bytes}\n{name}_human:{scaled:.2}{unit}\n")
}
