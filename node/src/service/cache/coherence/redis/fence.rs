//! Writing to Redis, behind a fence.
//!
//! Invariants: what is written over a connection takes effect only while that is the last that has put up its fence,
//! so nothing that was on its way for long comes after what a later connection has written. And the number of the last
//! change is stored in one step with the changes, so whatever Redis falls back to, it has all up to that number.

use bytes::Bytes;
use lockstep_model::{
    Millis,
    cache::{
        id::{CacheValue, Change as ChangeNumber, MAX_VALUE_BYTES},
        store::redis::Redis,
    },
};
use lockstep_resp::{Pipeline, Reply};

use super::{RESERVED, RedisError, Session};

/// Sets `KEYS[1]` to `ARGV[1]`, also in a full Redis: that lets a script go on once it has written, and never refuses a
/// deletion. <https://redis.io/docs/latest/develop/programmability/eval-intro>
const PUT_UP: &str = "\
redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[1], ARGV[1])
return 1";

/// Writes all, or nothing if the fence is another's (-1). Keys that hold what the cache cannot are left alone, and
/// counted. The `SET NX` changes nothing; it has a full Redis refuse the batch before a deletion lets the rest in.
///
/// `KEYS`: the progress, the fence, and the keys. `ARGV`: the fence's owner, the progress (nothing: only deletions
/// follow), the largest value, and for each key how long it lives in milliseconds (nothing: for ever; `-`: it is
/// deleted) and its value.
const WRITE: &str = "\
if redis.call('GET', KEYS[2]) ~= ARGV[1] then return -1 end
if ARGV[2] ~= '' then redis.call('SET', KEYS[2], '', 'NX') end
local foreign = 0
for i = 3, #KEYS do
  local life, value = ARGV[2 * i - 2], ARGV[2 * i - 1]
  local size = redis.pcall('STRLEN', KEYS[i])
  if type(size) == 'table' then size = string.find(size.err, 'WRONGTYPE') and math.huge or 0 end
  if size > tonumber(ARGV[3]) then foreign = foreign + 1
  elseif life == '-' then redis.call('DEL', KEYS[i])
  elseif life == '' then redis.call('SET', KEYS[i], value)
  else redis.call('SET', KEYS[i], value, 'PX', life) end
end
if ARGV[2] ~= '' and #KEYS > 2 then redis.call('SET', KEYS[1], ARGV[2]) end
return foreign";

/// What becomes of a key.
pub struct Change {
    /// Its name in the namespace.
    pub name: Bytes,
    /// Its value, and how long that lives; none if it is deleted.
    pub value: Option<(CacheValue, Option<Millis>)>,
}

impl Change {
    /// The two arguments of [`WRITE`]. A value whose time is up is a deletion: Redis may have an older one.
    fn arguments(&self) -> (String, &[u8]) {
        match &self.value {
            None | Some((_, Some(Millis(0)))) => ("-".to_owned(), &[]),
            Some((value, None)) => (String::new(), value.as_bytes()),
            Some((value, Some(left))) => (left.0.to_string(), value.as_bytes()),
        }
    }
}

/// Who may write the keys of a shard.
pub struct Fence {
    /// The key that says so.
    pub(super) name: String,
    /// Random, so that two do not meet by chance.
    owner: String,
    /// The key with the number of the last change that was written.
    progress: String,
    /// Whose changes that number counts.
    history: String,
}

impl Fence {
    /// A new one. `history` must differ wherever the same number can mean another change.
    #[must_use]
    pub fn new(redis: &Redis, shard: u32, history: &str) -> Self {
        let prefix = redis.prefix.as_str();
        Self {
            name: format!("{prefix}{RESERVED}fence:{shard}"),
            owner: format!("{:032x}", rand::random::<u128>()),
            progress: format!("{prefix}{RESERVED}progress:{shard}"),
            // A copy of the data at another address may have the number, and lack some of the keys.
            history: format!("{history} {} ", redis.url.as_str()),
        }
    }
}

impl Session {
    /// From now on nobody can write who has put the fence up before. Returns the last change that Redis has.
    ///
    /// # Errors
    /// As [`Self::open`], or if Redis takes no writes at all.
    pub async fn put_up(&mut self, fence: &Fence) -> Result<ChangeNumber, RedisError> {
        let mut commands = Pipeline::default();
        commands.add(&["EVAL", PUT_UP, "1", &fence.name, &fence.owner].map(str::as_bytes));
        commands.add(&[b"GET", fence.progress.as_bytes()]);
        let answers = self.ask(commands).await?;
        let Some(Reply::String(progress)) = answers.last() else {
            return Ok(ChangeNumber::default());
        };
        let number = progress.strip_prefix(fence.history.as_bytes());
        let number = number.and_then(|number| str::from_utf8(number).ok()?.parse().ok());
        Ok(number.map(ChangeNumber).unwrap_or_default())
    }

    /// Writes some keys, all at once; Redis has all changes up to `last` then. With no keys, it finds out whether it
    /// could. Without `last` there must be only deletions, which a full Redis takes too.
    ///
    /// Returns how many of the keys were left alone, because they hold what the cache cannot.
    ///
    /// # Errors
    /// If the fence does not stand, or as [`Self::open`]. Some may have been written then.
    pub async fn write(
        &mut self,
        fence: &Fence,
        changes: &[Change],
        last: Option<ChangeNumber>,
    ) -> Result<u64, RedisError> {
        let names: Vec<_> = changes.iter().map(|it| self.name(&it.name)).collect();
        let arguments: Vec<_> = changes.iter().map(Change::arguments).collect();
        let [keys, largest] = [2 + changes.len(), MAX_VALUE_BYTES].map(|it| it.to_string());
        let progress = last.map(|last| format!("{}{}", fence.history, last.0));
        let progress = progress.unwrap_or_default();
        let mut words = Vec::new();
        words.extend(["EVAL", WRITE, &keys, &fence.progress, &fence.name].map(str::as_bytes));
        words.extend(names.iter().map(Vec::as_slice));
        words.extend([&fence.owner, &progress, &largest].map(String::as_bytes));
        for (life, value) in &arguments {
            words.extend([life.as_bytes(), value]);
        }
        let mut commands = Pipeline::default();
        commands.add(&words);
        match self.ask(commands).await?.as_slice() {
            [Reply::Integer(foreign @ 0..)] => Ok(foreign.unsigned_abs()),
            _ => Err(RedisError::FencedOff {
                address: self.address.clone(),
            }),
        }
    }
}
