//! `queue consume`: writes messages, or runs a command for each.
//!
//! Invariant: a message is acknowledged only once it was written, or its command has succeeded; what was
//! taken and not handled is given back before this program ends.

use std::time::Duration;

use lockstep_client::{Client, Consumer, Delivery, SettleError};
use nix::sys::signal::Signal;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::exec;
use crate::{
    args::{ConsumeOptions, Format},
    child::signals::Signals,
    exit::{self, Failure},
    output::Output,
    row::QueueMessage,
};

/// Messages at a time where they are only written: enough to hide the way to the cluster.
const WRITTEN_AT_A_TIME: u32 = 256;
/// How long the cluster may take to confirm what it is told at the end. Without it, leases run out.
const CLOSE_LIMIT: Duration = Duration::from_secs(10);

/// What became of a message.
pub(super) enum Handled {
    /// It was written, or its command succeeded.
    Done(Result<(), SettleError>),
    /// Its command failed, as it says.
    Failed(String),
    /// Its command cannot be run at all.
    CannotStart(std::io::Error),
}

/// Why no more messages are taken.
enum End {
    /// There were as many as were asked for.
    Enough,
    /// None came for a while.
    Idle,
    Signal(u8),
}

struct Consuming<'a> {
    options: ConsumeOptions,
    output: &'a Output,
    handling: JoinSet<Handled>,
    taken: u64,
    failed: u64,
}

/// Takes messages until there are enough; the exit code.
pub(super) async fn consume(
    client: &Client,
    options: ConsumeOptions,
    output: &Output,
) -> Result<u8, Failure> {
    let mut signals = Signals::listen()?;
    let default = match options.exec {
        Some(_) => 1,
        None => WRITTEN_AT_A_TIME,
    };
    let most = options.count.and_then(|count| u32::try_from(count).ok());
    let concurrency = options.concurrency.unwrap_or(default);
    let concurrency = concurrency.min(most.unwrap_or(u32::MAX));
    let mut consumer = client.queues().consumer(&options.queue, concurrency);
    let mut consuming = Consuming {
        options,
        output,
        handling: JoinSet::new(),
        taken: 0,
        failed: 0,
    };
    let ended = consuming.run(&mut consumer, &mut signals).await;
    // What was not handled to its end is given back.
    consuming.handling.shutdown().await;
    if timeout(CLOSE_LIMIT, consumer.close()).await.is_err() {
        output.hint("the cluster does not answer: messages that were taken may be delivered again");
    }
    consuming.conclude(ended?)
}

impl Consuming<'_> {
    async fn run(
        &mut self,
        consumer: &mut Consumer,
        signals: &mut Signals,
    ) -> Result<End, Failure> {
        let mut end = loop {
            if self.options.count.is_some_and(|count| self.taken >= count) {
                break End::Enough;
            }
            let idle = match self.options.wait {
                Some(wait) if self.handling.is_empty() => wait,
                Some(_) | None => Duration::MAX,
            };
            tokio::select! {
                signal = signals.ending() => break End::Signal(signal),
                Some(handled) = self.handling.join_next() => self.note(handled)?,
                next = consumer.next() => {
                    self.taken += 1;
                    self.handle(next?)?;
                }
                () = sleep(idle) => break End::Idle,
            }
        };
        if !self.handling.is_empty() && self.options.exec.is_some() {
            self.output.progress(format_args!(
                "waiting for {} commands; press Ctrl-C to end them",
                self.handling.len()
            ));
        }
        loop {
            tokio::select! {
                signal = signals.ending() => {
                    // The first SIGTERM drains, also once --count is reached.
                    if signal != Signal::SIGTERM as u8 || matches!(end, End::Signal(_)) {
                        return Ok(End::Signal(signal));
                    }
                    end = End::Signal(signal);
                }
                handled = self.handling.join_next() => match handled {
                    Some(handled) => self.note(handled)?,
                    None => return Ok(end),
                },
            }
        }
    }

    fn handle(&mut self, delivery: Delivery) -> Result<(), Failure> {
        if let Some(command) = &self.options.exec {
            let queue = self.options.queue.clone();
            self.handling
                .spawn(exec::run(command.clone(), queue, delivery));
            return Ok(());
        }
        match self.output.format() {
            Format::Json => self.output.json_line(&QueueMessage::from(&delivery))?,
            Format::Table => {
                let end = if self.options.null { b'\0' } else { b'\n' };
                let mut data = delivery.message.data.to_vec();
                data.push(end);
                self.output.write_data(&data)?;
            }
        }
        let acked = delivery.ack();
        self.handling
            .spawn(async move { Handled::Done(acked.await) });
        Ok(())
    }

    fn note(&mut self, handled: Result<Handled, tokio::task::JoinError>) -> Result<(), Failure> {
        match handled.map_err(|error| Failure::Other(error.to_string()))? {
            Handled::Done(Ok(())) => {}
            Handled::Done(Err(error)) => self.output.hint(error),
            Handled::Failed(words) => {
                self.failed += 1;
                self.output.hint(words);
            }
            Handled::CannotStart(error) => {
                return Err(Failure::CannotStart {
                    program: exec::SHELL.to_owned(),
                    error,
                });
            }
        }
        Ok(())
    }

    fn conclude(&self, end: End) -> Result<u8, Failure> {
        let taken = self.taken;
        match (end, self.options.count) {
            (End::Signal(signal), _) => Err(Failure::Interrupted { signal }),
            _ if self.failed > 0 => Err(Failure::Other(format!(
                "{} of {taken} commands failed: their messages are delivered again, or given up",
                self.failed
            ))),
            (End::Idle, Some(count)) => Err(Failure::NotObtained(format!(
                "only {taken} of {count} messages came"
            ))),
            (End::Enough | End::Idle, _) => Ok(exit::OK),
        }
    }
}
