//! Writing keys into a namespace.
//!
//! Invariant: a key goes from its old content to all of its new one in one step. The TTLs of its fields follow: a field
//! that expired between two pieces would look like another writer.

use std::time::Duration;

use bytes::Bytes;
use lockstep_client::{Cache, CacheVersion, ImportedKey, Reason, RequestError};
use ring::digest::{SHA256, digest};
use tokio::time::timeout;

use super::key::{
    BATCH_WEIGHT, Content, ELEMENT_WEIGHT, FieldTtls, KEY_WEIGHT, KeyError, Ttl, Value, batches,
};
use crate::exit::Failure;

/// How long a temporary key outlives its last piece. That covers a second pass over the largest collection.
const TEMPORARY_TTL: Duration = Duration::from_secs(600);
/// After this, a temporary key is left to its TTL.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(15);
/// Refusals that concern a key, and not the whole import.
const KEY_REASONS: [Reason; 3] = [
    Reason::InvalidArgument,
    Reason::ValueTooLarge,
    Reason::TransactionTooLarge,
];

pub(super) struct Target {
    pub(super) cache: Cache,
    /// The key under which a large collection is being built.
    temporary: Option<Bytes>,
    /// Its version after the last piece.
    version: Option<CacheVersion>,
}

impl Target {
    pub(super) const fn new(cache: Cache) -> Self {
        Self {
            cache,
            temporary: None,
            version: None,
        }
    }

    /// Replaces a batch of keys, all or none.
    pub(super) async fn replace(&mut self, batch: &[Content]) -> Result<(), KeyError> {
        if let [only] = batch
            && !matches!(only.value, Value::String(_))
            && only.weight() > BATCH_WEIGHT
        {
            self.append(&only.name, only.value.clone()).await?;
            self.finish(&only.name, only.ttl).await?;
        } else {
            let keys = batch
                .iter()
                .map(|it| it.value.clone().into_key(it.name.clone(), it.ttl.left()));
            self.write(keys.collect()).await?;
        }
        let hashes = batch.iter().map(|it| (&it.name, &it.field_ttls));
        self.set_field_ttls(hashes.collect()).await
    }

    pub(super) async fn set_field_ttls(
        &self,
        hashes: Vec<(&Bytes, &FieldTtls)>,
    ) -> Result<(), KeyError> {
        let weight = |(field, _): &&(Bytes, Ttl)| ELEMENT_WEIGHT + field.len();
        let mut pieces = Vec::new();
        for (name, ttls) in hashes {
            let of_key = batches(ttls.iter().collect(), weight).into_iter();
            pieces.extend(of_key.map(|piece| (name, piece)));
        }
        let total = |(name, piece): &(&Bytes, Vec<_>)| {
            KEY_WEIGHT + name.len() + piece.iter().map(weight).sum::<usize>()
        };
        for batch in batches(pieces, total) {
            let keys = batch.into_iter().filter_map(|(name, piece)| {
                let left = |(field, ttl): &(Bytes, Ttl)| Some((field.clone(), ttl.left()?));
                ImportedKey::field_ttls(name.clone(), piece.into_iter().filter_map(left).collect())
            });
            self.write(keys.collect()).await?;
        }
        Ok(())
    }

    /// Adds elements to what [`Self::finish`] will put in the place of a key.
    pub(super) async fn append(&mut self, name: &[u8], value: Value) -> Result<(), KeyError> {
        // The same in every run, so that the next one replaces what a killed one has left.
        let temporary = Bytes::from(format!(
            "lockstep-import:{}",
            hex::encode(digest(&SHA256, name))
        ));
        self.temporary = Some(temporary.clone());
        for piece in value.into_pieces() {
            let mut piece = piece.into_key(temporary.clone(), Some(TEMPORARY_TTL));
            piece.append_to = self.version;
            self.version = self.write(vec![piece]).await?.pop();
        }
        Ok(())
    }

    pub(super) async fn finish(&mut self, name: &Bytes, ttl: Ttl) -> Result<(), KeyError> {
        let (Some(temporary), Some(version)) = (self.temporary.clone(), self.version) else {
            return Err(KeyError::Vanished);
        };
        let mut piece = Value::empty().into_key(temporary, ttl.left());
        (piece.append_to, piece.rename_to) = (Some(version), Some(name.clone()));
        self.write(vec![piece]).await?;
        (self.temporary, self.version) = (None, None);
        Ok(())
    }

    /// Replaces keys by empty collections: that is one log entry, and takes longer keys than [`Cache::delete`].
    pub(super) async fn delete(&self, names: Vec<Bytes>) -> Result<(), Failure> {
        if !names.is_empty() {
            let keys = names
                .into_iter()
                .map(|name| Value::empty().into_key(name, None));
            Box::pin(self.cache.import(keys.collect())).await?;
        }
        Ok(())
    }

    /// Drops what was appended and not finished.
    pub(super) async fn discard(&mut self) {
        if let Some(temporary) = &self.temporary {
            let _expires_anyway = timeout(DISCARD_TIMEOUT, self.cache.delete(temporary)).await;
        }
        (self.temporary, self.version) = (None, None);
    }

    async fn write(&self, keys: Vec<ImportedKey>) -> Result<Vec<CacheVersion>, KeyError> {
        match Box::pin(self.cache.import(keys)).await {
            Ok(versions) => versions.ok_or(KeyError::Changed),
            Err(RequestError::Refused(refusal)) if KEY_REASONS.contains(&refusal.reason) => {
                Err(KeyError::NotCopied(refusal.message))
            }
            Err(error) => Err(KeyError::Fatal(error.into())),
        }
    }
}
