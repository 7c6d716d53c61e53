//! The command that `queue consume --exec` runs for a message.
//!
//! Invariant: the command and what it has started in its process group are gone before its message is
//! given back, be it because the lease was lost or because this program ends.

use std::{fs::File, io, os::unix::fs::FileExt as _};

use lockstep_client::Delivery;
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::process::{Child, Command};

use super::consume::Handled;
use crate::environment;

/// What reads the command.
pub(super) const SHELL: &str = "/bin/sh";

/// Runs a command for a message, and settles that as it ends.
pub(super) async fn run(command: String, queue: String, delivery: Delivery) -> Handled {
    let mut running = match Running::start(&command, &queue, &delivery) {
        Ok(running) => running,
        Err(error) => return Handled::CannotStart(error),
    };
    let lost = delivery.lost();
    let what = format!(
        "message {} of partition {}",
        delivery.sequence, delivery.partition
    );
    let ended = tokio::select! {
        ended = running.end() => ended,
        () = lost => {
            return Handled::Failed(format!("{what}: the attempt timed out or the lease was lost, and the command was ended"));
        }
    };
    let error = match ended {
        Ok(status) if status.success() => return Handled::Done(delivery.ack().await),
        Ok(status) => format!("the command failed ({status})"),
        Err(error) => format!("the command failed ({error})"),
    };
    let words = format!("{what}: {error}");
    match delivery.nack_with_backoff(error).await {
        Ok(()) => Handled::Failed(words),
        Err(error) => Handled::Failed(format!("{words}; {error}")),
    }
}

/// A command with a process group of its own, which ends with this value.
struct Running {
    child: Child,
    /// None once the command has ended.
    group: Option<Pid>,
}

impl Running {
    fn start(command: &str, queue: &str, delivery: &Delivery) -> io::Result<Self> {
        // Not a pipe: if this program died, the command would take a part of the message for all of it.
        let input = File::from(memfd_create("message", MemfdFlags::CLOEXEC)?);
        input.write_all_at(&delivery.message.data, 0)?;
        let child = Command::new(SHELL)
            .args(["-c", command])
            .env("LOCKSTEP_QUEUE", queue)
            .envs(environment::with_message_key(&delivery.message.key))
            .env("LOCKSTEP_PARTITION", delivery.partition.to_string())
            .env("LOCKSTEP_SEQUENCE", delivery.sequence.to_string())
            .env("LOCKSTEP_ATTEMPTS", delivery.attempts.to_string())
            .stdin(input)
            .process_group(0)
            .spawn()?;
        let group = child.id().and_then(|id| i32::try_from(id).ok());
        Ok(Self {
            child,
            group: group.map(Pid::from_raw),
        })
    }

    async fn end(&mut self) -> io::Result<std::process::ExitStatus> {
        let ended = self.child.wait().await;
        self.group = None;
        ended
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(group) = self.group {
            let _ended_already = killpg(group, Signal::SIGKILL);
        }
    }
}
