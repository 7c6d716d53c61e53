//! What can be done with queues.
//!
//! Invariant: every option says its default and its unit.

use std::{path::PathBuf, time::Duration};

use clap::{Subcommand, ValueEnum};

use super::{DEFAULT_ROWS, size};
use crate::{exit, span};

/// What to do with queues.
#[derive(Debug, Subcommand)]
pub(crate) enum QueueAction {
    /// Create a queue; succeeds if it exists with the same settings, paused or not
    Create {
        /// Its name, 1 to 255 bytes
        name: String,
        /// How many partitions it has, 1 to 1024; cannot be changed. 1 keeps the order of all messages
        /// [default: the cluster's, usually 4; 1 for NAME.fifo]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_024))]
        partitions: Option<u32>,
        #[command(flatten)]
        settings: SettingOptions,
    },
    /// Create a queue unless it exists, which keeps its settings; needs only the right to use it
    Declare {
        /// Its name, 1 to 255 bytes
        name: String,
        /// How many partitions a new queue has, 1 to 1024 [default: the cluster's, usually 4; 1 for NAME.fifo]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_024))]
        partitions: Option<u32>,
        #[command(flatten)]
        settings: SettingOptions,
    },
    /// Change settings of a queue; the others keep their values
    Update {
        /// Its name
        name: String,
        #[command(flatten)]
        settings: SettingOptions,
    },
    /// List queues, and how many messages they hold
    Ls {
        /// Only queues whose names start with this [default: all]
        #[arg(long)]
        prefix: Option<String>,
        /// Maximum number of rows
        #[arg(long, default_value_t = DEFAULT_ROWS, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Show a queue's settings, and what each partition holds
    Describe {
        /// Its name
        name: String,
    },
    /// List who consumes a queue, from where, and with how many messages in flight
    Consumers {
        /// The queue's name
        name: String,
        /// Maximum number of rows, 1 to 1000
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
        limit: u32,
    },
    /// Publish messages: each line of standard input, or files
    ///
    /// Lines are text: LF or CRLF ends them, a byte order mark is dropped, and blank lines are skipped.
    /// With --null or --file, bytes are sent as they are.
    #[command(after_long_help = exit::HELP)]
    Publish(PublishOptions),
    /// Drop a delayed message before it is due; the exit code is 1 if there is none
    Cancel {
        /// The queue's name
        name: String,
        /// The message's id; `queue publish --id ID` gives its first message the id ID-1
        #[arg(long)]
        id: String,
    },
    /// Consume messages: write them to standard output, or run a command for each
    ///
    /// A message is done once it was written, or once its command has ended with exit code 0. With any
    /// other code it is delivered again after the queue's backoff: by default 1s, 2s, 4s and so on, at most a minute.
    /// A command is killed at the queue's attempt timeout. It finds the data on its standard input, and LOCKSTEP_QUEUE, LOCKSTEP_MESSAGE_KEY (also as LOCKSTEP_KEY),
    /// LOCKSTEP_PARTITION, LOCKSTEP_SEQUENCE and LOCKSTEP_ATTEMPTS (failed tries before this one) in its environment.
    #[command(after_long_help = exit::HELP)]
    Consume(ConsumeOptions),
    /// Show messages without consuming them
    Peek {
        /// The queue's name
        name: String,
        /// Only this partition [default: all]
        #[arg(long, value_name = "N")]
        partition: Option<u32>,
        /// Only messages after this sequence
        #[arg(long, value_name = "SEQUENCE", default_value_t = 0)]
        after: u64,
        /// Maximum number of messages of a partition, 1 to 1000
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
        limit: u32,
        /// Only dead letters: messages that were given up, here or in another queue
        #[arg(long)]
        dead: bool,
    },
    /// Pause deliveries; producers can still publish
    Pause {
        /// The queue's name
        name: String,
    },
    /// Resume deliveries
    Resume {
        /// The queue's name
        name: String,
    },
    /// Drop all messages that wait, dead letters of other queues among them, or with --dead only dead letters; those with consumers stay
    #[command(mut_arg("sequence", |arg| arg.requires("dead")))]
    Purge {
        /// The queue's name
        name: String,
        /// Drop the dead letters instead: messages that were given up, here or in another queue
        #[arg(long)]
        dead: bool,
        /// Also drop the messages that are with consumers
        #[arg(long, conflicts_with_all = ["dead", "partition"])]
        in_flight: bool,
        #[command(flatten)]
        one: MessageAt,
    },
    /// Redeliver dead letters
    ///
    /// Those of the queue go to its tail, or keep their place if they block their key; in a dead-letter queue, each goes back to the queue that it came
    /// from, or to the one that has its name now. If there is none, the message stays and the exit code is 1.
    Redrive {
        /// The queue's name
        name: String,
        #[command(flatten)]
        one: MessageAt,
    },
    /// Delete a queue with all its messages
    Rm {
        /// Its name
        name: String,
        /// Only if it holds no message, including dead letters and messages in flight
        #[arg(long)]
        if_empty: bool,
        /// Even if something else manages it, such as a Kubernetes object that is gone
        #[arg(long, conflicts_with = "if_empty")]
        force: bool,
        /// Do not ask on a terminal, even if it holds messages
        #[arg(long, short)]
        yes: bool,
    },
}

/// One dead letter instead of all.
#[derive(Debug, clap::Args)]
pub(crate) struct MessageAt {
    /// Only one dead letter: its partition, as `queue peek` shows it [default: all dead letters]
    #[arg(long, value_name = "N", requires = "sequence")]
    partition: Option<u32>,
    /// Only one dead letter: its sequence [default: all dead letters]
    #[arg(long, value_name = "SEQUENCE", requires = "partition")]
    sequence: Option<u64>,
}

impl MessageAt {
    /// Its partition and sequence.
    pub(crate) fn get(&self) -> Option<(u32, u64)> {
        self.partition.zip(self.sequence)
    }
}

/// Settings of a queue that can be changed.
#[derive(Debug, clap::Args)]
pub(crate) struct SettingOptions {
    /// Visibility timeout: how long a delivery lasts unless its consumer extends it, 1s to 12h [default:
    /// the cluster's, usually 30s]
    #[arg(long, value_name = "SPAN", value_parser = span::parse)]
    pub(crate) visibility: Option<Duration>,
    /// Delivery attempts before a message becomes a dead letter, 1 to 1000 or "unlimited" [default: the cluster's, usually 16]
    #[arg(long, value_name = "N", value_parser = deliveries)]
    pub(crate) max_deliveries: Option<u32>,
    /// Delay after the first failed attempt, which doubles with each; it then also follows a lease that runs out.
    /// 0s: only workers back off, from 1s [default: 0s]
    #[arg(long, value_name = "SPAN", value_parser = span::parse_or_zero)]
    pub(crate) min_backoff: Option<Duration>,
    /// Longest delay after a failed attempt; 0s: a minute, or --min-backoff if that is longer [default: 0s]
    #[arg(long, value_name = "SPAN", value_parser = span::parse_or_zero)]
    pub(crate) max_backoff: Option<Duration>,
    /// Fail an attempt after so long, even if its consumer extends the lease, 1s to a year; 0s for no limit [default: 0s]
    #[arg(long, value_name = "SPAN", value_parser = span::parse_or_zero)]
    pub(crate) attempt_timeout: Option<Duration>,
    /// Let a dead letter hold back its key until it is redriven or deleted; not with a dead-letter queue [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) dead_letters_block_key: Option<bool>,
    /// Refuse to delete the queue [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) deletion_protection: Option<bool>,
    /// The dead-letter queue; "" keeps them here, as dead messages [default: ""]
    #[arg(long, value_name = "QUEUE")]
    pub(crate) dead_letter_queue: Option<String>,
    /// Serve only the first consumer of each partition [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) single_active_consumer: Option<bool>,
    /// Refuse unless every node encrypts its disk [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) require_encryption: Option<bool>,
    /// Maximum messages per partition, including dead letters; 0 for no limit [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) max_length: Option<u64>,
    /// Maximum size of the messages of a partition (4096, 64Mi, 2Gi); 0 for no limit [default: 0]
    #[arg(long, value_name = "SIZE", value_parser = size::parse::<u64>)]
    pub(crate) max_bytes: Option<u64>,
    /// What happens to a message for which there is no room [default: reject]
    #[arg(long, value_name = "WHAT")]
    pub(crate) overflow: Option<OverflowOption>,
    /// Largest message (4096, 64Ki); headers count beyond their first KiB [default: the cluster's, usually 1Mi]
    #[arg(long, value_name = "SIZE", value_parser = size::parse::<u32>)]
    pub(crate) max_message_bytes: Option<u32>,
    /// How long the ids of messages are remembered, at most 24h [default: 5m]
    #[arg(long, value_name = "SPAN", value_parser = span::parse)]
    pub(crate) id_window: Option<Duration>,
    /// Maximum unacknowledged messages per consumer and partition, 1 to 4096 [default: 4096]
    #[arg(long, value_name = "N")]
    pub(crate) max_in_flight: Option<u32>,
    /// Drop messages that have waited for so long, 1s to a year; 0s keeps them [default: 0s]
    #[arg(long, value_name = "SPAN", value_parser = span::parse_or_zero)]
    pub(crate) retention: Option<Duration>,
    /// Count every lease that runs out as a try, and do not deliver its message alone afterwards [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) count_timeouts: Option<bool>,
    /// Set a label, or remove it with an empty value; repeat it for more
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = header)]
    pub(crate) labels: Vec<(String, String)>,
}

fn deliveries(text: &str) -> Result<u32, std::num::ParseIntError> {
    match text {
        "unlimited" => Ok(lockstep_model::queue::definition::UNLIMITED_DELIVERIES),
        number => number.parse(),
    }
}

/// What happens to a message for which there is no room.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OverflowOption {
    /// Its publisher is refused
    Reject,
    /// The oldest message of the partition makes room, even a dead one
    DropOldest,
}

/// What to send.
#[derive(Debug, clap::Args)]
pub(crate) struct PublishOptions {
    /// The queue's name
    pub(crate) queue: String,
    /// Send this file as one message, instead of reading standard input; repeat it for more files
    #[arg(long = "file", value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Messages on standard input end with a NUL byte, not with a line
    #[arg(long, short = '0', conflicts_with = "files")]
    pub(crate) null: bool,
    /// Ordering key: messages of one key are delivered in order, one at a time [default: none]
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// A header; repeat it for more
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = header)]
    pub(crate) headers: Vec<(String, String)>,
    /// Delay delivery by this long (10s, 5m, 48h) [default: at once]
    #[arg(long, value_name = "SPAN", value_parser = span::parse)]
    pub(crate) delay: Option<Duration>,
    /// Drop messages that are not delivered within this time (10s, 5m, 48h); counts from now, so it must be longer than
    /// --delay [default: never]
    #[arg(long, value_name = "SPAN", value_parser = span::parse)]
    pub(crate) ttl: Option<Duration>,
    /// Give message N the id ID-N: if the command is repeated with the same input and --key within the queue's id
    /// window, nothing is stored twice [default: none]
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// 0 to 9, the highest first
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=9))]
    pub(crate) priority: u8,
}

/// What to take, and what for.
#[derive(Debug, clap::Args)]
pub(crate) struct ConsumeOptions {
    /// The queue's name
    pub(crate) queue: String,
    /// Stop after this many messages [default: no limit]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    /// Stop when no message has arrived for this long (500ms, 10s, 2m, 1h) [default: wait forever]
    #[arg(long, value_name = "SPAN", value_parser = span::parse)]
    pub(crate) wait: Option<Duration>,
    /// Run this shell command for each message, instead of writing it
    #[arg(long, value_name = "COMMAND", conflicts_with = "null")]
    pub(crate) exec: Option<String>,
    /// Maximum messages in progress, 1 to 4096 [default: 1 with --exec, 256 without]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4_096))]
    pub(crate) concurrency: Option<u32>,
    /// End each message with a NUL byte, not with a line break
    #[arg(long, short = '0')]
    pub(crate) null: bool,
}

pub(super) fn header(text: &str) -> Result<(String, String), String> {
    let (name, value) = text
        .split_once('=')
        .filter(|(name, _)| !name.is_empty())
        .ok_or_else(|| format!("{text:?} is not a header: write NAME=VALUE"))?;
    Ok((name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_names_and_values() {
        let pair = |name: &str, value: &str| Ok((name.to_owned(), value.to_owned()));
        assert_eq!(header("a=b=c"), pair("a", "b=c"));
        assert_eq!(header("a="), pair("a", ""));
        assert!(header("a").is_err() && header("=b").is_err());
    }
}
