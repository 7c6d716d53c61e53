//! An operation on a collection as a plain command, a blocking one, a transaction or a script.

use rand::{RngExt as _, rngs::StdRng};
use redis::{FromRedisValue, RedisResult, aio::MultiplexedConnection, cmd};

use super::{
    history::Key,
    model::{Kind, Operation},
};

/// A list that only grows, through all cycles: each transaction and script appends its id.
pub(super) const JOURNAL: &str = "collection/journal";
/// So few that clients meet on the same ones.
const MEMBERS: u64 = 4;
/// Timeouts of blocking pops: short, so that many race with a push.
const BLOCK_SECONDS: std::ops::Range<f64> = 0.01..0.3;
/// It does not declare the collection's key.
const SCRIPT: &str = "redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call(unpack(ARGV, 2))";

#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    Plain,
    /// For so many seconds.
    Blocking(f64),
    /// With its id in the journal.
    Transaction(u64),
    /// The same.
    Script(u64),
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) key: Key,
    /// Without a reply.
    pub(super) operation: Operation,
    pub(super) form: Form,
}

impl Request {
    /// Pops outnumber pushes, so queues are often empty and pops have to wait.
    pub(super) fn random(rng: &mut StdRng, cycle: u32, id: u64) -> Self {
        let kind = match rng.random_range(0..7) {
            0 => Kind::Hash,
            1 => Kind::Set,
            2 | 3 => Kind::SortedSet,
            _ => Kind::List,
        };
        let is_queue = matches!(kind, Kind::SortedSet | Kind::List);
        let operation = match (rng.random_range(0..11), is_queue) {
            (0..2, _) => Operation::Read(Vec::new()),
            (2..6, true) => Operation::Add(id, None),
            (_, true) => Operation::Pop(None),
            (2..7, false) => Operation::Add(id % MEMBERS, None),
            (_, false) => Operation::Remove(id % MEMBERS, None),
        };
        let form = match rng.random_range(0..5) {
            0 => Form::Transaction(id),
            1 => Form::Script(id),
            2 | 3 if operation == Operation::Pop(None) => {
                Form::Blocking(rng.random_range(BLOCK_SECONDS))
            }
            _ => Form::Plain,
        };
        Self {
            key: (cycle, kind),
            operation,
            form,
        }
    }

    /// The operation with its reply.
    pub(super) async fn run(
        &self,
        connection: &mut MultiplexedConnection,
    ) -> RedisResult<Operation> {
        Ok(match self.operation {
            Operation::Add(element, _) => {
                Operation::Add(element, Some(self.send(connection).await?))
            }
            Operation::Remove(element, _) => {
                Operation::Remove(element, Some(self.send(connection).await?))
            }
            Operation::Pop(_) => {
                // The reply may begin with the key, which is no number.
                let words: Vec<String> = self.send(connection).await?;
                Operation::Pop(Some(words.iter().find_map(|it| it.parse().ok())))
            }
            Operation::Read(_) => {
                let mut elements: Vec<u64> = self.send(connection).await?;
                if matches!(self.key.1, Kind::Hash | Kind::Set) {
                    elements.sort_unstable();
                }
                Operation::Read(elements)
            }
        })
    }

    fn command(&self) -> String {
        let (cycle, kind) = self.key;
        let key = format!("collection/{cycle}/{kind:?}");
        let plain = match (&self.operation, kind) {
            (Operation::Add(it, _), Kind::Hash) => format!("HSET {key} field-{it} {it}"),
            (Operation::Add(it, _), Kind::Set) => format!("SADD {key} {it}"),
            (Operation::Add(it, _), Kind::SortedSet) => format!("ZADD {key} {it} {it}"),
            (Operation::Add(it, _), Kind::List) => format!("RPUSH {key} {it}"),
            (Operation::Remove(it, _), Kind::Hash) => format!("HDEL {key} field-{it}"),
            (Operation::Remove(it, _), _) => format!("SREM {key} {it}"),
            (Operation::Pop(_), Kind::List) => format!("LPOP {key}"),
            (Operation::Pop(_), _) => format!("ZPOPMIN {key}"),
            (Operation::Read(_), Kind::Hash) => format!("HVALS {key}"),
            (Operation::Read(_), Kind::Set) => format!("SMEMBERS {key}"),
            (Operation::Read(_), Kind::SortedSet) => format!("ZRANGE {key} 0 -1"),
            (Operation::Read(_), Kind::List) => format!("LRANGE {key} 0 -1"),
        };
        match self.form {
            Form::Blocking(seconds) => format!("B{plain} {seconds:.3}"),
            Form::Plain | Form::Transaction(_) | Form::Script(_) => plain,
        }
    }

    async fn send<T: FromRedisValue>(
        &self,
        connection: &mut MultiplexedConnection,
    ) -> RedisResult<T> {
        let mut command = redis::Cmd::new();
        if let Form::Script(id) = self.form {
            command.arg("EVAL").arg(SCRIPT).arg(1).arg(JOURNAL).arg(id);
        }
        for word in self.command().split(' ') {
            command.arg(word);
        }
        let Form::Transaction(id) = self.form else {
            return command.query_async(connection).await;
        };
        cmd("MULTI").exec_async(connection).await?;
        cmd("RPUSH")
            .arg(JOURNAL)
            .arg(id)
            .exec_async(connection)
            .await?;
        command.exec_async(connection).await?;
        let (_, reply): (u64, T) = cmd("EXEC").query_async(connection).await?;
        Ok(reply)
    }
}
