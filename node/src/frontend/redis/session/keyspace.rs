//! Databases, and the commands that go through all or very many of their keys.
//!
//! Invariant: these commands work piece by piece, and are not atomic. A key that exists throughout is found.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use lockstep_model::cache::id::{CacheKey, Kind, MAX_KEY_BYTES, MAX_VALUE_BYTES};
use lockstep_proto::cache::v1 as pb;
use tokio::sync::Semaphore;
use tonic::Code;

use super::{
    Session,
    handshake::NO_AUTH,
    observer::Observer,
    tenant::{DATABASES, Tenant},
};
use crate::{
    auth::Caller,
    error::{fault::Fault, reason::Reason},
    frontend::redis::batch::{MAX_KEYS, MAX_WAIT},
    process::blocking::block_in_place,
    service::{
        broker::MAX_WORKER_STEPS,
        cache::program::{Database, Page},
        redis::{
            commands::{arguments, is_flush_mode, scan, split},
            frames,
            glob::Glob,
            number,
            program::{Call, Step},
            reply::{self, Error, MAX_REPLY_BYTES, Outcome, Reply},
        },
    },
};

/// The keys that one `SCAN` looks at. Its `COUNT` is a hint, and each page costs a round trip to the leader.
const PAGE_KEYS: std::ops::RangeInclusive<usize> = 100..=1_000;

/// Pages whose matching may take long that are matched at once. Each takes a thread.
static HEAVY_MATCHES: Semaphore = Semaphore::const_new(2);

/// The database that `SELECT` names.
pub(super) fn database_number(args: &[Bytes]) -> Result<u8, Error> {
    let ([number], _) = split(args)?;
    let number = u8::try_from(number::argument(number)?).ok();
    let number = number.filter(|&number| number < DATABASES);
    number.ok_or(Error::fixed("ERR DB index is out of range"))
}

/// True for a command with so many keys that others would wait long for it, if it treats each by itself.
pub(super) fn runs_in_pieces(call: &Call) -> bool {
    arguments(&call.request).len() > MAX_KEYS
        && matches!(
            call.command.name,
            "del" | "unlink" | "exists" | "touch" | "mget"
        )
}

/// The database that a connection uses.
pub(super) struct Selected {
    pub(super) number: u8,
    pub(super) namespace: String,
    database: Option<Database>,
    /// See [`Session::observer`].
    pub(super) observer: OnceLock<Arc<Observer>>,
}

impl Selected {
    pub(super) fn new(tenant: &Tenant, number: u8) -> Self {
        Self {
            number,
            namespace: tenant.namespace(number),
            database: None,
            observer: OnceLock::new(),
        }
    }

    /// None if it has to be opened.
    pub(super) fn fresh(&self) -> Option<&Database> {
        self.database
            .as_ref()
            .filter(|database| database.is_fresh())
    }

    /// As it was opened last, if it existed then.
    pub(super) const fn opened(&self) -> Option<&Database> {
        self.database.as_ref()
    }

    pub(super) fn forget(&mut self) {
        self.database = None;
    }
}

/// The keys that match, among the next `limit` that could.
async fn page(
    database: &Database,
    pattern: Glob<'_>,
    after: &[u8],
    limit: usize,
) -> Result<Page, Fault> {
    let prefix = pattern.prefix();
    let prefix = prefix.get(..MAX_KEY_BYTES).unwrap_or(prefix);
    let mut page = database.scan(prefix, after, limit).await?;
    retain_matches(&mut page.keys, Vec::as_slice, pattern).await;
    Ok(page)
}

/// Keeps the keys that match. It holds no worker for long: that takes up to the product of their lengths and the pattern's.
async fn retain_matches<K: Send>(
    keys: &mut Vec<(K, Kind)>,
    name: fn(&K) -> &[u8],
    pattern: Glob<'_>,
) {
    let steps: usize = keys.iter().map(|(key, _)| pattern.cost(name(key))).sum();
    let mut retain = move || keys.retain(|(key, _)| pattern.matches(name(key)));
    if steps <= MAX_WORKER_STEPS {
        return retain();
    }
    let _turn = HEAVY_MATCHES.acquire().await;
    block_in_place(retain);
}

impl Session {
    fn signed_in(&self) -> Result<&Caller, Fault> {
        self.caller()
            .ok_or_else(|| Fault::unauthenticated("send AUTH first"))
    }

    /// None if there is no such namespace.
    pub(super) async fn open(&self, namespace: &str) -> Result<Option<Database>, Fault> {
        match self
            .services
            .cache
            .database(self.signed_in()?, namespace)
            .await
        {
            Err(fault) if fault.reason == Reason::NamespaceNotFound => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// The selected database; none if nothing has created it. Reading it then finds no key.
    pub(super) async fn existing_database(&mut self) -> Result<Option<Database>, Fault> {
        if self.selected.fresh().is_none() {
            self.selected.database = self.open(&self.selected.namespace).await?;
        }
        Ok(self.selected.database.clone())
    }

    /// The selected database, which is created if need be.
    pub(super) async fn database(&mut self) -> Result<Database, Fault> {
        if let Some(database) = self.existing_database().await? {
            return Ok(database);
        }
        let database = Box::pin(self.create()).await?;
        Ok(self.selected.database.insert(database).clone())
    }

    async fn create(&self) -> Result<Database, Fault> {
        let name = &self.selected.namespace;
        let settings = pb::NamespaceSettings {
            one_shard: true,
            write_policy: pb::WritePolicy::Through.into(),
            max_value_bytes: MAX_VALUE_BYTES.try_into().unwrap_or_default(),
            ..pb::NamespaceSettings::default()
        };
        let request = pb::DeclareNamespaceRequest {
            name: name.clone(),
            settings: Some(settings),
        };
        let caller = self.signed_in()?;
        match self.services.cache.declare_namespace(caller, request).await {
            Err(fault) if fault.code == Code::PermissionDenied => {
                let words = format!("the namespace {name} does not exist, and {}", fault.message);
                Err(Fault::permission_denied(words))
            }
            Err(fault) => Err(fault),
            Ok(_) => self.services.cache.database(caller, name).await,
        }
    }

    pub(super) fn select(&mut self, args: &[Bytes]) -> Outcome {
        let number = database_number(args)?;
        if number != self.selected.number {
            self.selected = Selected::new(&self.tenant, number);
            self.client.with_profile(|it| it.database = number);
        }
        Ok(Reply::OK)
    }

    pub(super) async fn dbsize(&mut self) -> Outcome {
        Ok(Reply::count(match self.existing_database().await? {
            Some(database) => database.count().await?.keys,
            None => 0,
        }))
    }

    pub(super) async fn flush(&self, args: &[Bytes], all: bool) -> Outcome {
        if !is_flush_mode(args) {
            return Err(Error::SYNTAX);
        }
        let (command, names) = if all {
            ("flushall", self.tenant.namespaces.to_vec())
        } else {
            ("flushdb", vec![self.selected.namespace.clone()])
        };
        self.may(command, true)?;
        let caller = self.caller().ok_or(NO_AUTH)?;
        self.services.cache.flush(caller, command, &names).await?;
        Ok(Reply::OK)
    }

    pub(super) async fn keys(&mut self, args: &[Bytes]) -> Outcome {
        let ([pattern], _) = split(args)?;
        let pattern = Glob::new(pattern)?;
        let Some(database) = self.existing_database().await? else {
            return Ok(Reply::Array(Vec::new()));
        };
        let (mut found, mut bytes, mut next) = (Vec::new(), 0, Some(Vec::new()));
        let base = self.charge.bytes();
        while let Some(after) = next {
            let page = page(&database, pattern, &after, *PAGE_KEYS.end()).await?;
            for (key, _) in page.keys {
                bytes += key.len() + size_of::<Reply>();
                found.push(Reply::bulk(key));
            }
            if bytes > MAX_REPLY_BYTES {
                return Err(Error::new(format_args!(
                    "a reply may have {MAX_REPLY_BYTES} bytes: use SCAN"
                )));
            }
            // The keys, and then their encoding.
            let resized = self.charge.resize(base + 2 * bytes, MAX_WAIT).await;
            resized.map_err(Fault::from)?;
            next = page.next;
        }
        Ok(Reply::Array(found))
    }

    pub(super) async fn scan(&mut self, args: &[Bytes]) -> Outcome {
        let ([cursor], options) = split(args)?;
        let (cursor, options) = (scan::cursor(cursor)?, scan::Options::parse(options)?);
        let Some(database) = self.existing_database().await? else {
            return Ok(scan::reply(0, Vec::new()));
        };
        let limit = options.count.clamp(*PAGE_KEYS.start(), *PAGE_KEYS.end());
        let prefix = options.pattern.prefix();
        if let Some((next, mut keys)) = database.scan_direct(prefix, cursor, limit).await {
            retain_matches(&mut keys, CacheKey::name, options.pattern).await;
            let found = keys.iter().filter(|(_, kind)| options.selects_kind(*kind));
            let found = found.map(|(key, _)| Reply::copy(key.name()));
            return Ok(scan::reply(next, found.collect()));
        }
        // A lost cursor starts over: `SCAN` may return a key twice.
        let after = match cursor {
            0 => Vec::new(),
            cursor => database.find_cursor(cursor).await?,
        };
        let page = page(&database, options.pattern, &after, limit).await?;
        let next = match page.next {
            Some(after) => database.save_cursor(after).await?,
            None => 0,
        };
        let found = page
            .keys
            .into_iter()
            .filter(|(_, kind)| options.selects_kind(*kind));
        let found = found.map(|(key, _)| Reply::bulk(key)).collect();
        Ok(scan::reply(next, found))
    }

    /// Answers a command that [`runs_in_pieces`].
    pub(super) async fn run_in_pieces(&mut self, call: &Call) -> Result<(), Error> {
        let (mut total, mut items) = (0, Vec::new());
        for keys in arguments(&call.request).chunks(MAX_KEYS) {
            let request = call.request.iter().take(1).chain(keys).cloned().collect();
            let reply = self
                .run([Step::Single(Call { request, ..*call })].into())
                .await?;
            // A count, or the length of an array and its items.
            let (_, Some(count), rest) = frames::header(&reply) else {
                self.replies.extend(reply);
                return Ok(());
            };
            total += count;
            items.extend_from_slice(rest);
            if items.len() > MAX_REPLY_BYTES {
                return Err(Error::reply_too_large());
            }
        }
        reply::header(
            if items.is_empty() { b':' } else { b'*' },
            total,
            &mut self.replies,
        );
        self.replies.extend(items);
        Ok(())
    }
}
