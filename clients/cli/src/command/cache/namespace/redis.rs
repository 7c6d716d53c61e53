//! The options of `cache ns` for a Redis.
//!
//! Invariant: each file is read once, so it may be a pipe.

use std::{env, path::PathBuf};

use lockstep_client::{Client, NamespaceSettings, Namespaces, Reason, Redis};

use super::{PASSWORD_VARIABLE, read};
use crate::{args::NamespaceOptions, exit::Failure, output::Output, table::printable};

/// What the options, their files and the environment say.
pub(super) struct RedisOptions {
    url: Option<String>,
    password: Option<String>,
    authorities: Option<String>,
    /// A client certificate and its key.
    identity: Option<(String, String)>,
}

impl RedisOptions {
    /// For a namespace with these settings so far.
    pub(super) fn read(
        options: &NamespaceOptions,
        present: &NamespaceSettings,
        output: &Output,
    ) -> Result<Self, Failure> {
        let has_redis = options.redis.is_some() || present.redis.is_some();
        let file = |option: &str, path: &Option<PathBuf>| {
            let Some(path) = path else { return Ok(None) };
            if !has_redis {
                return Err(Failure::Usage(format!("{option} requires --redis")));
            }
            match read(option, path)?.trim_matches(['\r', '\n']) {
                "" => Err(Failure::Usage(format!(
                    "{option}: {} is empty",
                    path.display()
                ))),
                text => Ok(Some(text.to_owned())),
            }
        };
        let password = file("--redis-password-file", &options.redis_password_file)?.or_else(|| {
            let password = env::var(PASSWORD_VARIABLE).ok();
            let password = password.filter(|password| has_redis && !password.is_empty())?;
            if options.redis.is_none() {
                output.hint(format_args!(
                    "the password of the Redis is taken from {PASSWORD_VARIABLE}"
                ));
            }
            Some(password)
        });
        let certificate = file("--redis-cert", &options.redis_cert)?;
        Ok(Self {
            url: options.redis.clone(),
            password,
            authorities: file("--redis-ca", &options.redis_ca)?,
            identity: certificate.zip(file("--redis-key", &options.redis_key)?),
        })
    }

    /// The namespaces through which the client certificate is sent.
    pub(super) fn namespaces(&self, client: &Client) -> Namespaces {
        match &self.identity {
            Some((certificate, key)) => {
                client.namespaces().with_redis_certificate(certificate, key)
            }
            None => client.namespaces(),
        }
    }

    pub(super) fn apply(&self, settings: &mut NamespaceSettings) {
        let present = settings.redis.take();
        let (url, authorities) = present.map(|it| (it.url, it.authorities)).unzip();
        settings.redis = self.url.clone().or(url).map(|url| {
            let kept = authorities
                .flatten()
                .filter(|_| url.starts_with("rediss://"));
            Redis {
                url,
                password: self.password.clone(),
                authorities: self.authorities.clone().or(kept),
            }
        });
    }

    /// Warns if the cluster cannot use the Redis as these options have left it. The change stands anyway: Redis may be
    /// next to change.
    pub(super) async fn check(&self, client: &Client, name: &str, output: &Output) {
        let given = [&self.url, &self.password, &self.authorities];
        if given.iter().all(|it| it.is_none()) && self.identity.is_none() {
            return;
        }
        let status = client.namespaces().get(name).await.ok();
        let Some((reason, words)) = status.and_then(|found| found.redis?.failure) else {
            return;
        };
        output.hint(format_args!("warning: {}", printable(&words)));
        let may_lack_it = matches!(reason, Reason::RedisLoginRefused | Reason::RedisUnreachable);
        if may_lack_it && self.url.is_some() && self.password.is_none() {
            output.hint(format_args!(
                "no password was given, and an earlier one is kept only for the same host, port and user: \
                 use --redis-password-file or {PASSWORD_VARIABLE}"
            ));
        }
    }
}
