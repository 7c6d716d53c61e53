//! Copying one database.
//!
//! Invariant: every key that the scan finds is counted as copied, vanished or not copied.

use std::mem;

use bytes::Bytes;
use lockstep_client::CollectionKind;
use lockstep_model::cache::id::MAX_LONG_KEY_BYTES;

use super::{
    key::{BATCH_WEIGHT, Content, KeyError, KeyInfo, KeyKind, Value, batches},
    report::Report,
    source::{Pages, Source},
    stream::Snapshot,
    target::Target,
};
use crate::{command::PAGE_ROWS, exit::Failure};

/// How often a key is tried that changes while it is copied.
const ATTEMPTS: usize = 3;
/// Such a key is read with one command if it weighs no more: about 200,000 small elements, or 0.1 s of Redis's time.
const MAX_UNPAGED_WEIGHT: usize = 64 << 20;

pub(super) struct DatabaseImport<'a, 'o> {
    pub(super) source: &'a mut Source,
    pub(super) report: &'a mut Report<'o>,
    pub(super) target: Target,
    pub(super) prefix: &'a str,
    /// Keys for the next attempt.
    pub(super) pending: Vec<Bytes>,
}

impl DatabaseImport<'_, '_> {
    pub(super) async fn copy(&mut self) -> Result<(), Failure> {
        let mut cursor = Some(Bytes::from_static(b"0"));
        while let Some(at) = cursor {
            let (next, names) = self.source.scan(&at, self.prefix).await?;
            cursor = next;
            for name in names {
                match name.len() {
                    1..=MAX_LONG_KEY_BYTES => self.pending.push(name),
                    length => self.report.not_copied(
                        &name,
                        format!("a key must have 1 to {MAX_LONG_KEY_BYTES} bytes, not {length}"),
                    ),
                }
            }
            self.attempt(BATCH_WEIGHT).await?;
            for _ in 1..ATTEMPTS {
                self.attempt(MAX_UNPAGED_WEIGHT).await?;
            }
            for name in mem::take(&mut self.pending) {
                let reason =
                    "it kept changing while it was copied: stop its writers, and import again";
                self.report.not_copied(&name, reason.to_owned());
            }
            self.report.show_progress("");
        }
        Ok(())
    }

    /// Tries each pending key once.
    async fn attempt(&mut self, max_unpaged: usize) -> Result<(), Failure> {
        let mut small = Vec::new();
        for (name, key) in self.source.describe(mem::take(&mut self.pending)).await? {
            let Some(key) = self.check(name, key)? else {
                continue;
            };
            let copied = match (key.kind, key.weight() > max_unpaged) {
                (KeyKind::Collection(kind), true) => self.copy_in_pages(&key, kind).await,
                (KeyKind::Stream, true) => Box::pin(self.copy_stream(&key)).await,
                (KeyKind::String, true) | (_, false) => {
                    small.push(key);
                    continue;
                }
            };
            self.target.discard().await;
            if self.check(key.name, copied)?.is_some() {
                self.report.current.copied += 1;
            }
        }
        for batch in batches(small, KeyInfo::weight) {
            let mut contents = Vec::new();
            for (name, content) in self.source.read(batch).await? {
                contents.extend(self.check(name, content)?);
            }
            self.write(contents).await?;
            self.report.show_progress("");
        }
        Ok(())
    }

    async fn write(&mut self, contents: Vec<Content>) -> Result<(), Failure> {
        let mut left = batches(contents, Content::weight);
        while let Some(mut batch) = left.pop() {
            let written = self.target.replace(&batch).await;
            self.target.discard().await;
            match (written, batch.as_slice()) {
                (Ok(()), all) => {
                    self.report.current.copied += all.len() as u64;
                }
                (Err(KeyError::Fatal(failure)), _) => return Err(failure),
                (failed, [only]) => {
                    self.check(only.name.clone(), failed)?;
                }
                // Halving finds the keys that are at fault.
                (Err(_), _) => {
                    let half = batch.split_off(batch.len() / 2);
                    left.extend([half, batch]);
                }
            }
        }
        Ok(())
    }

    /// Pages of a collection that changes do not fit together, so a second pass has to find the same elements.
    async fn copy_in_pages(&mut self, key: &KeyInfo, kind: CollectionKind) -> Result<(), KeyError> {
        let detail = |verb: &str, pages: &Pages<'_>| {
            format!(
                ", {verb} a {}: {}/{}",
                kind.as_str(),
                pages.count,
                key.elements
            )
        };
        let (mut first, mut second) = (Pages::new(key, kind), Pages::new(key, kind));
        while let Some(elements) = first.next(self.source).await? {
            self.target
                .append(&key.name, Value::Collection(kind, elements))
                .await?;
            self.report.show_progress(&detail("copying", &first));
        }
        while second.next(self.source).await?.is_some() {
            self.report.show_progress(&detail("checking", &second));
        }
        if first.checksum != second.checksum {
            return Err(KeyError::Changed);
        }
        // Read last, because it may have been renewed meanwhile.
        let ttl = self.source.ttl(&key.name).await?;
        self.target.finish(&key.name, ttl).await?;
        let hashes = vec![(&key.name, &first.field_ttls)];
        self.target.set_field_ttls(hashes).await
    }

    /// Entries that are added meanwhile are left out, and make it no less complete.
    async fn copy_stream(&mut self, key: &KeyInfo) -> Result<(), KeyError> {
        let mut snapshot = Snapshot::read(&mut self.source.server, key).await?;
        while let Some(items) = snapshot.next(&mut self.source.server, key).await? {
            self.target.append(&key.name, Value::Stream(items)).await?;
            let copied = key.elements.saturating_sub(snapshot.missing());
            let detail = format!(", copying a stream: {copied}/{}", key.elements);
            self.report.show_progress(&detail);
        }
        let ttl = self.source.ttl(&key.name).await?;
        self.target.finish(&key.name, ttl).await
    }

    /// Passes a success on, and accounts for anything else.
    fn check<T>(&mut self, name: Bytes, result: Result<T, KeyError>) -> Result<Option<T>, Failure> {
        match result {
            Ok(value) => return Ok(Some(value)),
            Err(KeyError::Vanished) => self.report.current.vanished += 1,
            Err(KeyError::Changed) => self.pending.push(name),
            Err(KeyError::NotCopied(reason)) => self.report.not_copied(&name, reason),
            Err(KeyError::Fatal(failure)) => return Err(failure),
        }
        Ok(None)
    }

    /// Counts the keys that only the namespace has, or deletes them.
    pub(super) async fn find_extra(&mut self, prune: bool) -> Result<(), Failure> {
        let cache = &self.target.cache;
        let mut token = Some(String::new());
        while let Some(at) = token {
            let page = Box::pin(cache.keys(self.prefix, PAGE_ROWS, &at)).await?;
            token = page.next_page_token;
            let names = page.items.into_iter().map(|row| row.key).collect();
            let extra = self.source.absent(names).await?;
            let count = extra.len() as u64;
            if prune {
                self.target.delete(extra).await?;
                self.report.current.pruned += count;
            } else {
                self.report.current.extra += count;
            }
            self.report.show_progress(", looking for extra keys");
        }
        Ok(())
    }
}
