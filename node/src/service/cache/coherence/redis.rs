//! Speaking with the Redis behind a namespace.
//!
//! Invariant: only strings of a size that the cache can hold are read, replaced or deleted.

mod address;
mod durability;
mod error;
mod fence;
mod info;

use std::{io, time::Duration};

use bytes::Bytes;
use lockstep_model::{
    Millis,
    cache::{
        id::{CacheValue, MAX_VALUE_BYTES},
        store::redis::{Redis, Text},
    },
};
use lockstep_resp::{Connection, Pipeline, Reply};
use tokio::time::timeout;

use self::info::Info;
pub use self::{
    address::{Address, BadAddress},
    durability::Durability,
    error::RedisError,
    fence::{Change, Fence},
};
use crate::net::transport::{self, tls::OutsideTls};

/// What the cluster's own keys begin with, after the namespace's prefix. Clients cannot use such keys.
pub const RESERVED: &str = "__lockstep__:";

/// How long Redis may take to answer: it does within milliseconds, and syncs its disk within seconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Memory for one reply: the largest is a value with its header.
const MAX_REPLY_BYTES: usize = MAX_VALUE_BYTES + 1_024;

/// Is refused wherever a batch would be, and changes nothing: `KEYS[1]` does not exist.
const TRY_WRITING: &str = "\
redis.call('SET', KEYS[1], '', 'XX')
return redis.call('DEL', KEYS[1])";

/// What Redis has of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// There is no such key.
    Nothing,
    /// Its value, and how long that lives on.
    Value(CacheValue, Option<Millis>),
    /// What the cache cannot hold: another type than a string, or too long a one.
    Foreign,
}

/// A connection with a server that knows the password and keeps what it has.
pub struct Session {
    connection: Connection,
    address: String,
    prefix: Text,
    /// What the server said of itself at the start.
    info: Info,
}

impl Session {
    /// Connects.
    ///
    /// # Errors
    /// If the server does not answer, refuses the password, or may drop keys; or if a backup has left the credentials out.
    pub async fn open(redis: &Redis) -> Result<Self, RedisError> {
        let to = Address::parse(redis.url.as_str())?;
        let address = to.to_string();
        // A server may let anybody in, as another user with other rights.
        if redis.lacks_secrets() {
            let options = match redis.password.is_withheld() {
                true => "--redis-password-file",
                false => "--redis-cert and --redis-key",
            };
            return Err(RedisError::Withheld { address, options });
        }
        let tls = to.is_secure.then(|| OutsideTls {
            authorities: redis.authorities.as_str(),
            identity: redis.identity.reveal(),
        });
        let opened = transport::outside(&to.host, to.port, tls).await;
        let stream = opened.map_err(|source| RedisError::lost(address.clone(), source))?;
        let mut session = Self {
            connection: Connection::new(stream, MAX_REPLY_BYTES),
            address,
            prefix: redis.prefix.clone(),
            info: Info::default(),
        };
        let mut commands = Pipeline::default();
        let password = redis.password.reveal().as_bytes();
        match &to.user {
            Some(user) => commands.add(&[b"AUTH", user.as_bytes(), password]),
            None if !redis.password.is_empty() => commands.add(&[b"AUTH", password]),
            None => {}
        }
        commands.add(&[b"SELECT", to.database.to_string().as_bytes()]);
        commands.add(&[b"INFO"]);
        let answers = session.send(commands).await?;
        // Counted from the end, because the login may be missing. An ACL often withholds INFO, as a dangerous command.
        for (answer, is_needed) in answers.iter().rev().zip([false, to.database != 0, true]) {
            if is_needed || !is_withheld(answer) {
                session.accept(answer)?;
            }
        }
        session.info = Info::of(&answers);
        session.check_settings(&session.info)?;
        Ok(session)
    }

    fn check_settings(&self, info: &Info) -> Result<(), RedisError> {
        let address = self.address.clone();
        if info.field("cluster_enabled") == Some("1") {
            return Err(RedisError::Cluster { address });
        }
        match info.field("maxmemory_policy") {
            None | Some("noeviction") => Ok(()),
            Some(policy) => {
                let policy = policy.to_owned();
                Err(RedisError::Evicts { address, policy })
            }
        }
    }

    /// Finds out whether keys can be read, and are still never evicted.
    ///
    /// # Errors
    /// Why not.
    pub async fn check_reading(&mut self) -> Result<(), RedisError> {
        self.read(&[probe().into()]).await?;
        if self.info.field("maxmemory_policy").is_none() {
            return Ok(());
        }
        let mut commands = Pipeline::default();
        commands.add(&[b"INFO", b"memory"]);
        let info = Info::of(&self.send(commands).await?);
        self.check_settings(&info)
    }

    /// Finds out whether keys can be written, without a fence.
    ///
    /// # Errors
    /// Why not.
    pub async fn check_writing(&mut self) -> Result<(), RedisError> {
        let name = self.name(probe().as_bytes());
        let mut commands = Pipeline::default();
        commands.add(&[b"EVAL", TRY_WRITING.as_bytes(), b"1", &name]);
        self.ask(commands).await.map(drop)
    }

    async fn send(&mut self, commands: Pipeline) -> Result<Vec<Reply>, RedisError> {
        let asked = timeout(ANSWER_TIMEOUT, self.connection.send(&commands)).await;
        let answers = asked.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        answers.map_err(|source| RedisError::lost(self.address.clone(), source))
    }

    /// Asks, and takes no refusal for an answer but those that [`Self::accept`] does.
    async fn ask(&mut self, commands: Pipeline) -> Result<Vec<Reply>, RedisError> {
        let answers = self.send(commands).await?;
        answers.iter().try_for_each(|answer| self.accept(answer))?;
        Ok(answers)
    }

    /// A refusal is an error, unless it is about a key's type, or says that the server needs no password.
    fn accept(&self, answer: &Reply) -> Result<(), RedisError> {
        const HARMLESS: [&str; 3] = [
            "WRONGTYPE",
            "ERR AUTH <password> called without any password",
            "ERR Client sent AUTH, but no password",
        ];
        if let Reply::Error(words) = answer
            && !HARMLESS.iter().any(|start| words.starts_with(start))
        {
            return Err(RedisError::refused(self.address.clone(), words));
        }
        Ok(())
    }

    fn name(&self, key: &[u8]) -> Vec<u8> {
        [self.prefix.as_str().as_bytes(), key].concat()
    }

    /// Reads keys.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub async fn read(&mut self, keys: &[Bytes]) -> Result<Vec<Found>, RedisError> {
        let mut commands = Pipeline::default();
        for key in keys {
            let name = self.name(key);
            // The time first: a value that goes in between is not taken to live for ever.
            commands.add(&[b"PTTL", &name]);
            commands.add(&[b"GET", &name]);
        }
        let answers = self.ask(commands).await?;
        let answers = answers.chunks(2).map(|answer| match answer {
            // Nor is one that comes in between: -2 says that there was no key yet.
            [Reply::Integer(left @ -1..), Reply::String(value)] => {
                let left = u64::try_from(*left).ok().map(|left| Millis(left.max(1)));
                CacheValue::new(value).map_or(Found::Foreign, |value| Found::Value(value, left))
            }
            [_, Reply::Error(_) | Reply::TooLarge] => Found::Foreign,
            _ => Found::Nothing,
        });
        Ok(answers.collect())
    }
}

/// True if the command is not for this user, or was renamed.
fn is_withheld(answer: &Reply) -> bool {
    matches!(answer, Reply::Error(words) if words.starts_with("NOPERM") || words.starts_with("ERR unknown command"))
}

/// A key that never exists.
fn probe() -> String {
    format!("{RESERVED}probe")
}

#[cfg(test)]
mod tests;
