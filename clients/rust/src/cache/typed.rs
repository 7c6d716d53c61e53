//! Values of a Rust type, stored as JSON.
//!
//! Invariant: the cluster sees plain bytes, which any other client can read and write.

use std::marker::PhantomData;

use lockstep_model::cache::id::Version;
use serde::{Serialize, de::DeserializeOwned};

use super::{Cache, CacheEntry, CacheError, Put};

/// A [`Cache`] whose values are `T`; created by [`Cache::typed`]. Cheap to clone.
#[derive(Debug)]
pub struct TypedCache<T> {
    cache: Cache,
    values: PhantomData<fn(T) -> T>,
}

/// The decoded value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypedEntry<T> {
    /// The value.
    pub value: T,
    /// As [`CacheEntry::version`].
    pub version: Version,
}

/// Why a typed read has no result.
#[derive(Debug, thiserror::Error)]
pub enum TypedReadError {
    /// The read failed.
    #[error(transparent)]
    Cache(#[from] CacheError),
    /// The key holds something else.
    #[error(
        "the value is not JSON of the expected type ({source}): read it as bytes, or replace it"
    )]
    Decode {
        /// The version of that value.
        version: Version,
        /// What does not fit.
        source: serde_json::Error,
    },
}

impl Cache {
    /// The same keys, and the same near cache, with values of `T` as JSON.
    #[must_use]
    pub fn typed<T>(&self) -> TypedCache<T> {
        TypedCache {
            cache: self.clone(),
            values: PhantomData,
        }
    }
}

impl CacheEntry {
    /// Decodes the value from JSON, for example that of a watch's event.
    ///
    /// # Errors
    /// If it is no `T`.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<TypedEntry<T>, TypedReadError> {
        let version = self.version;
        match serde_json::from_slice(&self.value) {
            Ok(value) => Ok(TypedEntry { value, version }),
            Err(source) => Err(TypedReadError::Decode { version, source }),
        }
    }
}

impl<T> Clone for TypedCache<T> {
    fn clone(&self) -> Self {
        self.cache.typed()
    }
}

impl<T> TypedCache<T> {
    /// The cache of bytes, to delete, touch, scan and watch.
    #[must_use]
    pub const fn untyped(&self) -> &Cache {
        &self.cache
    }
}

impl<T: DeserializeOwned> TypedCache<T> {
    /// As [`Cache::get`].
    ///
    /// # Errors
    /// Also if the value is no `T`.
    pub async fn get(
        &self,
        key: impl AsRef<[u8]>,
    ) -> Result<Option<TypedEntry<T>>, TypedReadError> {
        let found = self.cache.get(key).await?;
        found.map(|entry| entry.decode()).transpose()
    }

    /// As [`Cache::get_many`].
    ///
    /// # Errors
    /// Also if a value is no `T`.
    pub async fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<TypedEntry<T>>>, TypedReadError> {
        let all = self.cache.get_many(keys).await?.into_iter();
        all.map(|found| found.map(|entry| entry.decode()).transpose())
            .collect()
    }
}

impl<T: Serialize> TypedCache<T> {
    /// Encodes a value for [`Cache::put`]. Await the result to write it.
    ///
    /// # Errors
    /// If JSON cannot express the value.
    pub fn put(&self, key: impl AsRef<[u8]>, value: &T) -> Result<Put, CacheError> {
        let json = serde_json::to_vec(value).map_err(|error| CacheError::Invalid {
            reason: format!("the value cannot be written as JSON: {error}"),
        })?;
        Ok(self.cache.put(key, json))
    }
}
