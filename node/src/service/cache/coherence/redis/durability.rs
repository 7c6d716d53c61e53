//! Asking Redis whether what it took is on its disk and its replicas': <https://redis.io/commands/waitaof>.
//!
//! Invariant: only the process that took the writes can confirm them, and a replica that has left still counts.
//!
//! `WAITAOF` blocks its connection, so it gets its own. It covers all that the server took before that connection's
//! last write, so a short-lived marker is written first.

use lockstep_resp::{Pipeline, Reply};

use super::{Fence, RedisError, Session, info::Info};

/// The first version with `WAITAOF`.
const SINCE: (u32, u32) = (7, 2);
/// How long Redis waits for its disks, in milliseconds: it syncs every second. Below [`super::ANSWER_TIMEOUT`].
const WAIT_MS: &[u8] = b"3000";

/// Who has to confirm the writes of one session.
pub struct Durability {
    run_id: String,
    /// The most that were ever seen.
    replicas: i64,
}

impl Durability {
    /// None if the server is too old to confirm anything, or has no append-only file.
    #[must_use]
    pub fn of(writer: &Session) -> Option<Self> {
        let info = &writer.info;
        if info.version()? < SINCE || info.field("aof_enabled")? != "1" {
            return None;
        }
        Some(Self {
            run_id: info.field("run_id")?.to_owned(),
            replicas: info.replicas()?,
        })
    }

    /// Asks over another session. True if all that the writer had written before this call is on every disk.
    ///
    /// # Errors
    /// As [`Session::open`].
    pub async fn confirm(
        &mut self,
        session: &mut Session,
        fence: &Fence,
    ) -> Result<bool, RedisError> {
        if session.info.field("run_id") != Some(&self.run_id) {
            return Ok(false);
        }
        let marker = format!("{}:synced", fence.name).into_bytes();
        let mut commands = Pipeline::default();
        commands.add(&[b"SET", &marker, b"", b"PX", WAIT_MS]);
        commands.add(&[b"INFO", b"replication"]);
        let Some(replicas) = Info::of(&session.ask(commands).await?).replicas() else {
            return Ok(false);
        };
        self.replicas = self.replicas.max(replicas);
        let mut commands = Pipeline::default();
        commands.add(&[
            b"WAITAOF",
            b"1",
            self.replicas.to_string().as_bytes(),
            WAIT_MS,
        ]);
        let answers = session.ask(commands).await?;
        let [Reply::Array(synced)] = answers.as_slice() else {
            return Ok(false);
        };
        Ok(
            matches!(synced[..], [Reply::Integer(1), Reply::Integer(replicas)] if replicas >= self.replicas),
        )
    }
}
