//! What can be done with topics.
//!
//! Invariant: every option says its default and its unit.

use clap::Subcommand;

use super::{DEFAULT_ROWS, PublishOptions, queue::header};
use crate::exit;

/// What to do with topics.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicAction {
    /// Create a topic; if it exists, that is fine
    Create {
        /// Its name, 1 to 255 bytes
        name: String,
    },
    /// List topics, and the queues that subscribe to them
    Ls {
        /// Maximum number of rows
        #[arg(long, default_value_t = DEFAULT_ROWS, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Show a topic's subscriptions and their filters
    Describe {
        /// Its name
        name: String,
    },
    /// Have a queue get what is published from now on, or replace its filter
    Subscribe {
        /// The topic's name
        topic: String,
        /// The queue's name; it must exist
        queue: String,
        /// Only messages that have this header with this value; repeat it to require more [default: all messages]
        #[arg(long, value_name = "NAME=VALUE", value_parser = header)]
        filter: Vec<(String, String)>,
    },
    /// End a subscription; the queue keeps its messages
    Unsubscribe {
        /// The topic's name
        topic: String,
        /// The queue's name
        queue: String,
    },
    /// Send messages to every subscription: each line of standard input, or files
    ///
    /// Input is read as by `queue publish`. A message that matches no subscription is dropped.
    #[command(
        after_long_help = exit::HELP,
        mut_arg("queue", |arg| arg.value_name("TOPIC").help("The topic's name"))
    )]
    Publish(PublishOptions),
    /// Delete a topic and its subscriptions; the queues keep their messages
    Rm {
        /// Its name
        name: String,
        /// Even if something else manages it, such as a Kubernetes object that is gone
        #[arg(long)]
        force: bool,
    },
}
