//! `queue publish`: sends lines or files.
//!
//! Invariant: it succeeds only if every message is stored, and says how many are in any case.

mod input;

use std::{
    collections::{BTreeSet, VecDeque},
    io::{self, IsTerminal as _},
    time::{Duration, Instant},
};

use lockstep_client::{Client, Confirmation, Message, Producer, PublishError, Published};
use serde::Serialize;
use tokio::sync::mpsc;

use self::input::{Input, read};
use crate::{
    args::{Format, PublishOptions},
    exit::Failure,
    output::Output,
    progress::Progress,
    row::QueuePublished,
    table::printable,
};

/// Messages that were read and not yet sent: at most 64 MiB.
const READ_AHEAD: usize = 64;
/// Messages without an answer: several requests, so that the next one is always ready.
const MAX_WAITING: usize = 16_384;
/// Time between two reports of progress.
const REPORT: Duration = Duration::from_millis(200);

/// Messages of which the answer has come.
#[derive(Default)]
struct Tally {
    stored: u64,
    duplicates: u64,
    blank_lines: u64,
    /// The first that is not stored, or of which that is not known.
    failure: Option<(u64, PublishError)>,
}

impl Tally {
    async fn settle(&mut self, (number, confirmation): (u64, Confirmation)) {
        match confirmation.await {
            Ok(Published::Stored { .. }) => self.stored += 1,
            Ok(Published::Duplicate) => self.duplicates += 1,
            Err(error) => {
                self.failure.get_or_insert((number, error));
            }
        }
    }
}

/// Sends all messages of the input.
pub(super) async fn publish(
    client: &Client,
    options: PublishOptions,
    output: &Output,
) -> Result<(), Failure> {
    // So that a wrong name is noticed before any input is read.
    client.queues().get(&options.queue).await?;
    let producer = client.queues().producer(&options.queue);
    let row = |queue, stored, duplicates| QueuePublished {
        queue,
        stored,
        duplicates,
    };
    send_input(producer, options, row, output).await
}

/// Sends the input through a producer. `row` makes the JSON of the name, the stored messages and the duplicates.
pub(in crate::command) async fn send_input<R: Serialize>(
    producer: Producer,
    mut options: PublishOptions,
    row: impl FnOnce(String, u64, u64) -> R,
    output: &Output,
) -> Result<(), Failure> {
    let mut names = BTreeSet::new();
    if let Some((name, _)) = options.headers.iter().find(|(name, _)| !names.insert(name)) {
        let words = format!("--header names {name} twice: a header has only one value");
        return Err(Failure::Usage(words));
    }
    let files = std::mem::take(&mut options.files);
    if files.is_empty() && io::stdin().is_terminal() {
        output.progress("each line is a message; end with Ctrl-D");
    }
    let null = options.null;
    let (sender, mut input) = mpsc::channel(READ_AHEAD);
    // Reading blocks, for as long as nobody types.
    std::thread::spawn(move || read(files, null, &sender));
    let mut waiting = VecDeque::new();
    let mut tally = Tally::default();
    let mut progress = Progress::new();
    let mut reported = Instant::now();
    let mut read_error = None;
    let mut number = 0;
    while tally.failure.is_none()
        && let Some(data) = input.recv().await
    {
        let data = match data {
            Ok(Input::Message(data)) => data,
            Ok(Input::BlankLine) => {
                tally.blank_lines += 1;
                continue;
            }
            Err(words) => {
                read_error = Some(words);
                break;
            }
        };
        number += 1;
        match producer.send(message(&options, number, data)).await {
            Ok(confirmation) => waiting.push_back((number, confirmation)),
            Err(error) => tally.failure = Some((number, error)),
        }
        if waiting.len() >= MAX_WAITING
            && let Some(first) = waiting.pop_front()
        {
            tally.settle(first).await;
        }
        if reported.elapsed() >= REPORT {
            reported = Instant::now();
            progress.tell(&format!("{number} messages sent"));
        }
    }
    for sent in waiting {
        tally.settle(sent).await;
    }
    producer.close().await;
    drop(progress);
    report(&options.queue, tally, read_error, row, output)
}

fn message(options: &PublishOptions, number: u64, data: Vec<u8>) -> Message {
    let id = options.id.as_ref().map(|id| format!("{id}-{number}"));
    Message {
        data: data.into(),
        key: options.key.clone().unwrap_or_default(),
        priority: options.priority,
        delay: options.delay.unwrap_or_default(),
        ttl: options.ttl,
        id: id.unwrap_or_default(),
        headers: options.headers.iter().cloned().collect(),
        ..Message::default()
    }
}

fn report<R: Serialize>(
    queue: &str,
    tally: Tally,
    read_error: Option<String>,
    row: impl FnOnce(String, u64, u64) -> R,
    output: &Output,
) -> Result<(), Failure> {
    let Tally {
        stored,
        duplicates,
        blank_lines,
        failure,
    } = tally;
    if blank_lines > 0 {
        output.hint(format_args!(
            "{blank_lines} blank lines were skipped; --null sends empty messages too"
        ));
    }
    match output.format() {
        Format::Json => output.json(&row(queue.to_owned(), stored, duplicates))?,
        Format::Table => {
            let before = match duplicates {
                0 => String::new(),
                _ => format!(", {duplicates} were stored before"),
            };
            let queue = printable(queue);
            output.write(&format!("{stored} messages stored in {queue}{before}\n"))?;
        }
    }
    match (failure, read_error) {
        (Some((number, error)), _) => Err(failed(number, &error)),
        (None, Some(words)) => Err(Failure::Other(words)),
        (None, None) => Ok(()),
    }
}

fn failed(number: u64, error: &PublishError) -> Failure {
    let words = format!("message {number}: {error}");
    match error {
        PublishError::Unreachable { .. } | PublishError::UnknownOutcome { .. } => {
            Failure::Unreachable(words)
        }
        PublishError::Invalid { .. } => Failure::Usage(words),
        PublishError::Refused(refusal) => Failure::Refused {
            reason: refusal.reason.clone(),
            words,
        },
        PublishError::Closed => Failure::Other(words),
    }
}
