//! What can be done with schedules.
//!
//! Invariant: every option says its default and its unit.

use std::{path::PathBuf, time::Duration};

use clap::Subcommand;

use super::{DEFAULT_ROWS, queue::header};
use crate::span;

/// What to do with schedules.
#[derive(Debug, Subcommand)]
pub(crate) enum ScheduleAction {
    /// Create a schedule, or replace what it publishes and when
    ///
    /// Each message has the header lockstep-scheduled-ms: the time that it is for, as Unix time.
    Put(Box<PutSchedule>),
    /// List schedules, with their next and last times
    Ls {
        /// Maximum number of rows
        #[arg(long, default_value_t = DEFAULT_ROWS, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Show a schedule, its message, and why it fails if it does
    Describe {
        /// Its name
        name: String,
    },
    /// Stop publishing
    Pause {
        /// Its name
        name: String,
    },
    /// Go on with the next time; those of the pause are left out
    Resume {
        /// Its name
        name: String,
    },
    /// Delete a schedule; what it has published stays
    Rm {
        /// Its name
        name: String,
        /// Even if something else manages it, such as a Kubernetes object that is gone
        #[arg(long)]
        force: bool,
    },
}

/// What a schedule publishes, and when.
#[derive(Debug, clap::Args)]
pub(crate) struct PutSchedule {
    /// Its name, 1 to 255 bytes
    pub(crate) name: String,
    /// The five fields of cron, such as '0 2 * * MON-FRI', or six with the seconds first
    #[arg(long, value_name = "EXPRESSION")]
    pub(crate) cron: String,
    /// The time zone of --cron, such as Europe/Berlin
    #[arg(long, value_name = "ZONE", default_value = "UTC")]
    pub(crate) time_zone: String,
    /// Publish to this queue
    #[arg(long, required_unless_present = "topic")]
    pub(crate) queue: Option<String>,
    /// Publish to this topic
    #[arg(long, conflicts_with = "queue")]
    pub(crate) topic: Option<String>,
    /// The message, at most 16 KiB with its headers [default: empty]
    #[arg(long, value_name = "TEXT")]
    pub(crate) data: Option<String>,
    /// Read the message from this file
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
    pub(crate) file: Option<PathBuf>,
    /// Ordering key: messages of one key are delivered in order, one at a time [default: none]
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// A header; repeat it for more
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = header)]
    pub(crate) headers: Vec<(String, String)>,
    /// Drop a message that is not delivered within this time (10s, 5m, 48h) [default: never]
    #[arg(long, value_name = "SPAN", value_parser = span::parse)]
    pub(crate) ttl: Option<Duration>,
    /// 0 to 9, the highest first
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=9))]
    pub(crate) priority: u8,
    /// How many missed times before the latest are still published, 0 to 1000 [default: 100]
    #[arg(long, value_name = "N")]
    pub(crate) catch_up: Option<u32>,
}
