//! Reading keys from Redis.
//!
//! Invariant: the ACL category `@read` is enough. Hosted services withhold replication, and `DUMP` has no pages.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::{Duration, Instant},
};

use bytes::Bytes;
use lockstep_client::{CollectionKind, Element};
use lockstep_model::cache::id::MAX_VALUE_BYTES;
use lockstep_resp::{Pipeline, Reply};

use super::{
    decode,
    key::{Content, FieldTtls, KeyError, KeyInfo, KeyKind, Ttl, Value},
    server::Server,
    stream,
};
use crate::exit::Failure;

/// A key's name, and how far it got.
pub(super) type Outcome<T> = (Bytes, Result<T, KeyError>);

pub(super) struct Source {
    pub(super) server: Server,
    /// Since Redis 7.4, a field of a hash can have a TTL of its own.
    has_field_ttls: bool,
}

impl Source {
    pub(super) const fn new(server: Server) -> Self {
        Self {
            server,
            has_field_ttls: true,
        }
    }

    /// The next cursor unless this is the end, and some names.
    pub(super) async fn scan(
        &mut self,
        cursor: &[u8],
        prefix: &str,
    ) -> Result<(Option<Bytes>, Vec<Bytes>), Failure> {
        let literal = prefix.bytes().flat_map(|byte| [b'\\', byte]);
        let pattern: Vec<u8> = literal.chain(*b"*").collect();
        let reply = self
            .server
            .call(&[b"SCAN", cursor, b"MATCH", &pattern, b"COUNT", b"800"])
            .await?;
        if let Reply::Error(error) = &reply {
            return Err(self.server.refused("SCAN", error));
        }
        let odd = |_: KeyError| self.server.refused("SCAN", "the reply is no page of keys");
        let (next, names) = decode::page(reply).map_err(odd)?;
        let names: Result<Vec<_>, _> = names.into_iter().map(decode::string).collect();
        Ok((next, names.map_err(odd)?))
    }

    async fn for_each(&mut self, command: &[u8], names: &[Bytes]) -> Result<Vec<Reply>, Failure> {
        let mut pipeline = Pipeline::default();
        for name in names {
            pipeline.add(&[command, name]);
        }
        self.server.send(&pipeline).await
    }

    /// Those keys of which Redis says that it does not have them. An error, such as a missing right, is no such answer.
    pub(super) async fn absent(&mut self, names: Vec<Bytes>) -> Result<Vec<Bytes>, Failure> {
        let replies = self.for_each(b"EXISTS", &names).await?;
        let absent = names
            .into_iter()
            .zip(replies)
            .filter(|(_, reply)| *reply == Reply::Integer(0));
        Ok(absent.map(|(name, _)| name).collect())
    }

    pub(super) async fn describe(
        &mut self,
        names: Vec<Bytes>,
    ) -> Result<Vec<Outcome<KeyInfo>>, Failure> {
        let kinds = self
            .for_each(b"TYPE", &names)
            .await?
            .into_iter()
            .map(decode::kind);
        let keys: Vec<_> = names.into_iter().zip(kinds).collect();
        let mut pipeline = Pipeline::default();
        for (name, kind) in &keys {
            let Ok(kind) = kind else { continue };
            let length = match kind {
                KeyKind::String => "STRLEN",
                KeyKind::Stream => "XLEN",
                KeyKind::Collection(CollectionKind::Hash) => "HLEN",
                KeyKind::Collection(CollectionKind::Set) => "SCARD",
                KeyKind::Collection(CollectionKind::SortedSet) => "ZCARD",
                KeyKind::Collection(CollectionKind::List) => "LLEN",
            };
            pipeline.add(&[length.as_bytes(), name]);
            if *kind != KeyKind::String {
                pipeline.add(&[b"MEMORY", b"USAGE", name]);
            }
        }
        let mut replies = self.server.send(&pipeline).await?.into_iter();
        let mut next = || decode::count(replies.next().unwrap_or_default());
        let mut info = |name: Bytes, kind: KeyKind| -> Result<KeyInfo, KeyError> {
            let (elements, bytes) = match kind {
                KeyKind::String => (Ok(0), next()?),
                // Some services withhold MEMORY.
                KeyKind::Collection(_) | KeyKind::Stream => (next(), next().unwrap_or(0)),
            };
            if kind == KeyKind::String && bytes > MAX_VALUE_BYTES {
                return Err(decode::error(Reply::TooLarge));
            }
            Ok(KeyInfo {
                name,
                kind,
                elements: elements?,
                bytes,
            })
        };
        let keys = keys
            .into_iter()
            .map(|(name, kind)| (name.clone(), kind.and_then(|kind| info(name, kind))));
        Ok(keys.collect())
    }

    /// Reads each key with one command, and so at one moment.
    pub(super) async fn read(
        &mut self,
        keys: Vec<KeyInfo>,
    ) -> Result<Vec<Outcome<Content>>, Failure> {
        let mut pipeline = Pipeline::default();
        for KeyInfo { name, kind, .. } in &keys {
            match kind {
                KeyKind::String => pipeline.add(&[b"GET", name]),
                KeyKind::Stream => {
                    pipeline.add(&[b"XINFO", b"STREAM", name, b"FULL", b"COUNT", b"0"]);
                }
                KeyKind::Collection(CollectionKind::Hash) => pipeline.add(&[b"HGETALL", name]),
                KeyKind::Collection(CollectionKind::Set) => pipeline.add(&[b"SMEMBERS", name]),
                KeyKind::Collection(CollectionKind::SortedSet) => {
                    pipeline.add(&[b"ZRANGE", name, b"0", b"-1", b"WITHSCORES"]);
                }
                KeyKind::Collection(CollectionKind::List) => {
                    pipeline.add(&[b"LRANGE", name, b"0", b"-1"]);
                }
            }
            pipeline.add(&[b"PTTL", name]);
        }
        let read_at = Instant::now();
        let mut replies = self.server.send(&pipeline).await?.into_iter();
        let (mut read, mut hashes, mut checks) = (Vec::new(), Vec::new(), Pipeline::default());
        for KeyInfo { name, kind, .. } in keys {
            let reply = replies.next().unwrap_or_default();
            let value = match kind {
                KeyKind::String => decode::string(reply).map(Value::String),
                KeyKind::Collection(kind) => decode::collection(kind, reply),
                KeyKind::Stream => stream::whole(reply).map(Value::Stream),
            };
            let ttl = decode::ttl(replies.next().unwrap_or_default(), read_at);
            let list = match &value {
                Ok(Value::Collection(CollectionKind::Hash, fields)) if self.has_field_ttls => {
                    ask_field_ttls(&mut checks, &name, fields);
                    &mut hashes
                }
                Ok(_) | Err(_) => &mut read,
            };
            let content = |value| {
                Ok(Content {
                    name: name.clone(),
                    value,
                    ttl: ttl?,
                    field_ttls: Vec::new(),
                })
            };
            list.push((name.clone(), value.and_then(content)));
        }
        let read_at = Instant::now();
        for ((name, content), reply) in hashes.into_iter().zip(self.server.send(&checks).await?) {
            let with_ttls = content.and_then(|mut content| {
                if let Value::Collection(_, fields) = &content.value {
                    content.field_ttls = self.field_ttls(fields, reply, read_at)?;
                }
                Ok(content)
            });
            read.push((name, with_ttls));
        }
        Ok(read)
    }

    pub(super) async fn ttl(&mut self, name: &[u8]) -> Result<Ttl, KeyError> {
        let read_at = Instant::now();
        decode::ttl(self.server.call(&[b"PTTL", name]).await?, read_at)
    }

    /// From the reply to [`ask_field_ttls`]. A field that has gone since it was read has no time left.
    fn field_ttls(
        &mut self,
        fields: &[Element],
        reply: Reply,
        read_at: Instant,
    ) -> Result<FieldTtls, KeyError> {
        if matches!(&reply, Reply::Error(error) if error.starts_with("ERR unknown command")) {
            self.has_field_ttls = false;
            return Ok(Vec::new());
        }
        let mut ttls = Vec::new();
        for (element, reply) in fields.iter().zip(decode::array(reply)?) {
            let then = match decode::ttl(reply, read_at) {
                Err(KeyError::Vanished) => Some(Duration::ZERO),
                ttl => ttl?.then,
            };
            ttls.extend(then.map(|_| (element.field.clone(), Ttl { read_at, then })));
        }
        Ok(ttls)
    }
}

fn ask_field_ttls(pipeline: &mut Pipeline, name: &[u8], fields: &[Element]) {
    let count = fields.len().to_string();
    let mut words: Vec<&[u8]> = vec![b"HPTTL", name, b"FIELDS", count.as_bytes()];
    words.extend(fields.iter().map(|it| &*it.field));
    pipeline.add(&words);
}

/// One pass over a large collection.
pub(super) struct Pages<'a> {
    key: &'a KeyInfo,
    kind: CollectionKind,
    /// None after the last page.
    cursor: Option<Bytes>,
    /// Elements so far.
    pub(super) count: usize,
    /// Of these elements. Their order counts only in a list.
    pub(super) checksum: u64,
    pub(super) field_ttls: FieldTtls,
}

impl<'a> Pages<'a> {
    pub(super) const fn new(key: &'a KeyInfo, kind: CollectionKind) -> Self {
        Self {
            key,
            kind,
            cursor: Some(Bytes::from_static(b"0")),
            count: 0,
            checksum: 0,
            field_ttls: Vec::new(),
        }
    }

    pub(super) async fn next(
        &mut self,
        source: &mut Source,
    ) -> Result<Option<Vec<Element>>, KeyError> {
        let Some(cursor) = self.cursor.take() else {
            return Ok(None);
        };
        // It may grow faster than it is read.
        if self.count / 2 > self.key.elements {
            return Err(KeyError::Changed);
        }
        let items = self.read(&mut source.server, cursor).await?;
        let elements = decode::elements(self.kind, items)?;
        if self.kind == CollectionKind::Hash && source.has_field_ttls && !elements.is_empty() {
            let mut check = Pipeline::default();
            ask_field_ttls(&mut check, &self.key.name, &elements);
            let read_at = Instant::now();
            let reply = source.server.send(&check).await?.pop().unwrap_or_default();
            self.field_ttls
                .extend(source.field_ttls(&elements, reply, read_at)?);
        }
        for element in &elements {
            let index = (self.kind == CollectionKind::List).then_some(self.count);
            let mut hasher = DefaultHasher::new();
            (
                index,
                &element.field,
                &element.value,
                element.score.to_bits(),
            )
                .hash(&mut hasher);
            self.checksum = self.checksum.wrapping_add(hasher.finish());
            self.count += 1;
        }
        Ok(Some(elements))
    }

    async fn read(&mut self, server: &mut Server, cursor: Bytes) -> Result<Vec<Reply>, KeyError> {
        let key = self.key;
        let size = key.page_size();
        let (command, option): (&[u8], Option<&[u8]>) = match self.kind {
            CollectionKind::Hash => (b"HSCAN", None),
            CollectionKind::Set => (b"SSCAN", None),
            CollectionKind::SortedSet => (b"ZRANGE", Some(b"WITHSCORES")),
            CollectionKind::List => (b"LRANGE", None),
        };
        if matches!(self.kind, CollectionKind::Hash | CollectionKind::Set) {
            let size = size.to_string();
            let reply = server
                .call(&[command, &key.name, &cursor, b"COUNT", size.as_bytes()])
                .await?;
            let (next, items) = decode::page(reply)?;
            self.cursor = next;
            return Ok(items);
        }
        let [first, last] = [self.count, self.count + size - 1].map(|it| it.to_string());
        let mut words: Vec<&[u8]> = vec![command, &key.name, first.as_bytes(), last.as_bytes()];
        words.extend(option);
        let items = decode::array(server.call(&words).await?)?;
        self.cursor = (!items.is_empty()).then_some(cursor);
        Ok(items)
    }
}
