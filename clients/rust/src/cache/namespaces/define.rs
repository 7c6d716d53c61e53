//! Creating namespaces, and changing their settings.
//!
//! Invariant: what [`NamespaceOptions`] ask for is applied, or the call fails.

use lockstep_proto::cache::v1::{
    self as wire, CreateNamespaceRequest, DeclareNamespaceRequest, UpdateNamespaceRequest,
    cache_service_client::CacheServiceClient,
};

use super::{Eviction, Namespace, NamespaceOptions, NamespaceSettings, Namespaces};
use crate::error::{Reason, RequestError, ServerError};

/// How often a namespace is looked at anew because somebody else has changed it meanwhile.
const CHANGE_TRIES: u32 = 10;

impl Namespaces {
    /// Creates a namespace: 1 to 255 bytes of UTF-8 without control characters. If it exists with the same settings, that
    /// is no error.
    ///
    /// # Errors
    /// If a setting is out of bounds, if the namespace exists with other settings ([`Reason::NamespaceExists`]), or if
    /// the cluster does not answer.
    pub async fn create_with(
        &self,
        name: &str,
        options: &NamespaceOptions,
    ) -> Result<Namespace, RequestError> {
        let mut settings = NamespaceSettings::default();
        options.apply(&mut settings)?;
        let settings = self.to_wire(&settings, options);
        let request = CreateNamespaceRequest {
            name: name.to_owned(),
            settings: Some(settings),
            manager: String::new(),
        };
        let created = self
            .client
            .unary(CacheServiceClient::create_namespace, request);
        Ok(created.await?.namespace.unwrap_or_default().into())
    }

    /// Creates a namespace unless one of this name exists, which keeps its settings: for a program's start. Needs only
    /// the right to use the namespace, unless it would create one with a Redis behind it.
    ///
    /// # Errors
    /// If the settings of a new namespace are refused, or if the cluster does not answer.
    pub async fn declare_with(
        &self,
        name: &str,
        options: &NamespaceOptions,
    ) -> Result<Namespace, RequestError> {
        let mut settings = NamespaceSettings::default();
        options.apply(&mut settings)?;
        let request = DeclareNamespaceRequest {
            name: name.to_owned(),
            settings: Some(self.to_wire(&settings, options)),
        };
        let declared = self
            .client
            .unary(CacheServiceClient::declare_namespace, request);
        Ok(declared.await?.namespace.unwrap_or_default().into())
    }

    /// As [`Self::declare_with`], from whole settings.
    ///
    /// # Errors
    /// As [`Self::declare_with`].
    pub async fn declare(
        &self,
        name: &str,
        settings: &NamespaceSettings,
    ) -> Result<Namespace, RequestError> {
        self.declare_with(name, &settings.into()).await
    }

    /// Changes the settings that `options` name, in one step. The others stay, even if somebody else changes them at the
    /// same time. Returns the namespace as it is now.
    ///
    /// # Errors
    /// If there is no such namespace, if something else manages it ([`Reason::NamespaceManaged`]), if a setting is out of
    /// bounds or was fixed at creation ([`Reason::InvalidArgument`]), or if the cluster does not answer.
    pub async fn change_with(
        &self,
        name: &str,
        options: &NamespaceOptions,
    ) -> Result<Namespace, RequestError> {
        self.modify(name, options, |_| {}).await
    }

    /// As [`Self::create_with`], from whole settings.
    ///
    /// # Errors
    /// As [`Self::create_with`].
    pub async fn create(
        &self,
        name: &str,
        settings: &NamespaceSettings,
    ) -> Result<Namespace, RequestError> {
        self.create_with_eviction(name, settings, Eviction::None)
            .await
    }

    /// As [`Self::create`], and says what happens when the namespace is full.
    ///
    /// # Errors
    /// As [`Self::create_with`].
    pub async fn create_with_eviction(
        &self,
        name: &str,
        settings: &NamespaceSettings,
        eviction: Eviction,
    ) -> Result<Namespace, RequestError> {
        let options = NamespaceOptions::from(settings).eviction(eviction);
        self.create_with(name, &options).await
    }

    /// As [`Self::change_with`], for a change that depends on the present settings: `change` may be called again if
    /// somebody else changes the namespace at the same time.
    ///
    /// # Errors
    /// As [`Self::change_with`].
    pub async fn change(
        &self,
        name: &str,
        change: impl Fn(&mut NamespaceSettings),
    ) -> Result<Namespace, RequestError> {
        self.modify(name, &NamespaceOptions::new(), change).await
    }

    /// As [`Self::change`], and sets in the same step what happens when the namespace is full.
    ///
    /// # Errors
    /// As [`Self::change_with`].
    pub async fn change_with_eviction(
        &self,
        name: &str,
        eviction: Eviction,
        change: impl Fn(&mut NamespaceSettings),
    ) -> Result<Namespace, RequestError> {
        let options = NamespaceOptions::new().eviction(eviction);
        self.modify(name, &options, change).await
    }

    /// Replaces the settings of a namespace, if it is still at the revision that the decision is based on
    /// ([`Namespace::revision`]). Its [`Eviction`] stays. Returns the namespace as it is now.
    ///
    /// # Errors
    /// If it has changed since ([`Reason::OtherRevision`]); otherwise as [`Self::change_with`].
    pub async fn update(
        &self,
        name: &str,
        expected_revision: u64,
        settings: &NamespaceSettings,
    ) -> Result<Namespace, RequestError> {
        self.replace(name, expected_revision, settings, &NamespaceOptions::new())
            .await
    }

    /// Applies `options` and then `change`, in one step: see [`Self::change_with`] and [`Self::change`].
    ///
    /// # Errors
    /// As [`Self::change_with`].
    pub async fn modify(
        &self,
        name: &str,
        options: &NamespaceOptions,
        change: impl Fn(&mut NamespaceSettings),
    ) -> Result<Namespace, RequestError> {
        let has_identity = options.redis_identity.is_some() || self.redis_identity.is_some();
        let mut tries = 1;
        loop {
            let found = self.describe(name).await?;
            // Nodes take false for "as it is".
            if options.one_shard.is_some_and(|it| it != found.one_shard) {
                let remedy = "is fixed when a namespace is created: create another one";
                return Err(ServerError::invalid("settings.one_shard", remedy).into());
            }
            let namespace = found.info.namespace;
            let mut settings = namespace.settings.clone();
            options.apply(&mut settings)?;
            change(&mut settings);
            if settings == namespace.settings
                && !has_identity
                && (found.spread || !options.spread)
                && options.eviction.is_none_or(|it| it == found.eviction)
                && options.deletion_protection != Some(!found.deletion_protection)
            {
                return Ok(namespace);
            }
            match self
                .replace(name, namespace.revision, &settings, options)
                .await
            {
                // It may be our own change, if its answer was lost.
                Err(RequestError::Refused(error))
                    if error.reason == Reason::OtherRevision && tries < CHANGE_TRIES =>
                {
                    tries += 1;
                }
                updated => return updated,
            }
        }
    }

    async fn replace(
        &self,
        name: &str,
        expected_revision: u64,
        settings: &NamespaceSettings,
        options: &NamespaceOptions,
    ) -> Result<Namespace, RequestError> {
        let request = UpdateNamespaceRequest {
            name: name.to_owned(),
            settings: Some(self.to_wire(settings, options)),
            expected_revision,
            manager: String::new(),
        };
        let updated = self
            .client
            .unary(CacheServiceClient::update_namespace, request);
        Ok(updated.await?.namespace.unwrap_or_default().into())
    }

    /// Settings for a request. What [`NamespaceSettings`] lacks comes from `options`, or else from this handle.
    fn to_wire(
        &self,
        settings: &NamespaceSettings,
        options: &NamespaceOptions,
    ) -> wire::NamespaceSettings {
        let mut settings = wire::NamespaceSettings::from(settings);
        settings.set_eviction(match options.eviction {
            None => wire::Eviction::Unspecified,
            Some(Eviction::None) => wire::Eviction::None,
            Some(Eviction::Lru) => wire::Eviction::Lru,
        });
        settings.one_shard = options.one_shard.unwrap_or(self.one_shard);
        settings.spread = options.spread;
        settings.deletion_protection = options.deletion_protection;
        let identity = options.redis_identity.as_ref();
        let identity = identity.or(self.redis_identity.as_ref());
        if let (Some(redis), Some(identity)) = (&mut settings.redis, identity) {
            redis.client_certificate.clone_from(&identity.certificate);
            redis.client_key.clone_from(&identity.key);
        }
        settings
    }
}
