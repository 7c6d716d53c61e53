//! Speaking with the Redis behind a namespace.
//!
//! Invariant: what is written over a connection takes effect only while that is the last that has put up its fence.
//! So nothing that was on its way for long comes after what a later connection has written.

mod address;
mod durability;
mod error;
mod info;
mod resp;

use std::{io, time::Duration};

use bytes::Bytes;
use lockstep_model::{
    Millis,
    cache::{
        id::CacheValue,
        memory::redis::{Redis, Text},
    },
};
use tokio::time::timeout;

pub use self::{
    address::{Address, BadAddress},
    durability::Durability,
    error::RedisError,
};
use self::{
    info::Info,
    resp::{Commands, Connection, Reply},
};

/// How long Redis may take to answer: it does within milliseconds, and syncs its disk within seconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Writes all, or nothing if the fence is another's. `KEYS`: the fence, and the keys. `ARGV`: who has put it up, and for
/// each key how long it lives in milliseconds (nothing: for ever; `-`: it is deleted) and its value.
const WRITE: &str = "\
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
for i = 2, #KEYS do
  local life = ARGV[2 * i - 2]
  if life == '-' then redis.call('DEL', KEYS[i])
  elseif life == '' then redis.call('SET', KEYS[i], ARGV[2 * i - 1])
  else redis.call('SET', KEYS[i], ARGV[2 * i - 1], 'PX', life) end
end
return 1";

/// What becomes of a key.
pub struct Change {
    /// Its name in the namespace.
    pub name: Bytes,
    /// Its value, and how long that lives; none if it is deleted.
    pub value: Option<(CacheValue, Option<Millis>)>,
}

/// What Redis has of a key: its value, and how long that lives on.
pub type Found = Option<(CacheValue, Option<Millis>)>;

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
    /// If the server does not answer, refuses the password, or may drop keys.
    pub async fn open(redis: &Redis) -> Result<Self, RedisError> {
        let to = Address::parse(redis.url.as_str())?;
        let address = to.to_string();
        let authorities = to.is_secure.then(|| redis.authorities.as_str());
        let opened = Connection::open(&to.host, to.port, authorities).await;
        let connection = opened.map_err(|source| RedisError::Unreachable {
            address: address.clone(),
            source,
        })?;
        let mut session = Self {
            connection,
            address,
            prefix: redis.prefix.clone(),
            info: Info::default(),
        };
        let mut commands = Commands::default();
        let password = redis.password.reveal().as_bytes();
        match &to.user {
            Some(user) => commands.add(&[b"AUTH", user.as_bytes(), password]),
            None if !redis.password.is_empty() => commands.add(&[b"AUTH", password]),
            None => {}
        }
        commands.add(&[b"SELECT", to.database.to_string().as_bytes()]);
        commands.add(&[b"INFO"]);
        session.info = Info::of(&session.ask(commands).await?);
        let policy = session.info.field("maxmemory_policy");
        if let Some(policy) = policy.filter(|policy| *policy != "noeviction") {
            return Err(RedisError::Evicts {
                address: session.address,
                policy: policy.to_owned(),
            });
        }
        Ok(session)
    }

    /// Asks, and takes no refusal for an answer, but that a key has a value that the cache cannot have.
    async fn ask(&mut self, commands: Commands) -> Result<Vec<Reply>, RedisError> {
        let asked = timeout(ANSWER_TIMEOUT, self.connection.ask(commands)).await;
        let answers = asked.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let answers = answers.map_err(|source| RedisError::Unreachable {
            address: self.address.clone(),
            source,
        })?;
        let refused = answers.iter().find_map(|answer| match answer {
            Reply::Refused(words) if !words.starts_with("WRONGTYPE") => Some(words),
            Reply::Refused(_)
            | Reply::Done
            | Reply::Number(_)
            | Reply::Pair(..)
            | Reply::Value(_) => None,
        });
        let Some(words) = refused else {
            return Ok(answers);
        };
        let address = self.address.clone();
        let is_login = ["WRONGPASS", "NOAUTH", "ERR invalid password", "ERR AUTH"];
        if is_login.iter().any(|word| words.starts_with(word)) {
            return Err(RedisError::Login { address });
        }
        // Redis quotes what it was told where it does not know a command: keys, values, or the password.
        let words = words.split(", with args").next().unwrap_or_default();
        let words = words.to_owned();
        Err(RedisError::Refuses { address, words })
    }

    fn name(&self, key: &[u8]) -> Vec<u8> {
        [self.prefix.as_str().as_bytes(), key].concat()
    }

    /// From now on nobody can write who has put the fence up before.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub async fn put_up(&mut self, fence: &Fence) -> Result<(), RedisError> {
        let mut commands = Commands::default();
        commands.add(&[b"SET", &fence.name, &fence.owner]);
        self.ask(commands).await.map(|_| ())
    }

    /// Writes some keys, all at once. With none, it finds out whether the fence still stands.
    ///
    /// # Errors
    /// If it does not, or as [`Self::open`]. Some may have been written then.
    pub async fn write(&mut self, fence: &Fence, changes: &[Change]) -> Result<(), RedisError> {
        let names: Vec<_> = changes
            .iter()
            .map(|change| self.name(&change.name))
            .collect();
        let lives: Vec<_> = changes.iter().map(Change::life).collect();
        let count = (changes.len() + 1).to_string();
        let mut words: Vec<&[u8]> = vec![
            b"EVAL".as_slice(),
            WRITE.as_bytes(),
            count.as_bytes(),
            fence.name.as_slice(),
        ];
        words.extend(names.iter().map(Vec::as_slice));
        words.push(&fence.owner);
        for (change, life) in changes.iter().zip(&lives) {
            let value = change.value.as_ref().map(|(value, _)| value.as_bytes());
            words.push(life.as_bytes());
            words.push(value.unwrap_or_default());
        }
        let mut commands = Commands::default();
        commands.add(&words);
        match self.ask(commands).await?.as_slice() {
            [Reply::Number(1)] => Ok(()),
            _ => Err(RedisError::FencedOff {
                address: self.address.clone(),
            }),
        }
    }

    /// Reads keys. What the cache cannot have, such as a list, is no value.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub async fn read(&mut self, keys: &[Bytes]) -> Result<Vec<Found>, RedisError> {
        let mut commands = Commands::default();
        for key in keys {
            let name = self.name(key);
            // The time first: a value that goes in between is not taken to live for ever.
            commands.add(&[b"PTTL", &name]);
            commands.add(&[b"GET", &name]);
        }
        let answers = self.ask(commands).await?;
        let answers = answers.chunks(2).map(|answer| {
            let [Reply::Number(left), Reply::Value(Some(value))] = answer else {
                return None;
            };
            let left = u64::try_from(*left).ok();
            let value = CacheValue::new(value).ok()?;
            Some((value, left.map(|left| Millis(left.max(1)))))
        });
        Ok(answers.collect())
    }
}

impl Change {
    fn life(&self) -> String {
        match &self.value {
            None => "-".to_owned(),
            Some((_, None)) => String::new(),
            Some((_, Some(left))) => left.0.max(1).to_string(),
        }
    }
}

/// Who may write the keys of a shard.
pub struct Fence {
    /// The key that says so. No key of a namespace has this name: theirs begin with no control character.
    name: Vec<u8>,
    /// Random, so that two do not meet by chance.
    owner: [u8; 16],
}

impl Fence {
    /// A new one.
    #[must_use]
    pub fn new(redis: &Redis, shard: u32) -> Self {
        let prefix = redis.prefix.as_str();
        Self {
            name: format!("\0lockstep:{shard}:{prefix}").into_bytes(),
            owner: rand::random(),
        }
    }
}

#[cfg(test)]
mod tests;
