//! The nodes' Raft and log settings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::default;

/// Timing and size of the Raft groups.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Raft {
    /// A replica that hears nothing from its leader for 0.7 to 1 times this stands for election. In
    /// milliseconds, 300 to 60,000, default 1,500.
    #[serde(default = "default::election_timeout_ms")]
    #[schemars(range(min = 300, max = 60000))]
    pub election_timeout_ms: u32,
    /// How often an idle leader sends a heartbeat. In milliseconds, 10 to a fifth of `electionTimeoutMs`,
    /// default 250.
    #[serde(default = "default::heartbeat_ms")]
    #[schemars(range(min = 10, max = 12000))]
    pub heartbeat_ms: u32,
    /// Log entries between two snapshots of a shard: 10 to 10,000,000, default 20,000.
    #[serde(default = "default::snapshot_entries")]
    #[schemars(range(min = 10, max = 10_000_000))]
    pub snapshot_entries: u32,
}

impl Default for Raft {
    fn default() -> Self {
        Self {
            election_timeout_ms: default::election_timeout_ms(),
            heartbeat_ms: default::heartbeat_ms(),
            snapshot_entries: default::snapshot_entries(),
        }
    }
}

/// What the nodes log.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Log {
    /// A `tracing` filter. Default `info,openraft=warn`.
    #[serde(default = "default::log_filter")]
    #[schemars(length(min = 1, max = 1024))]
    pub filter: String,
    /// `json` (default) or `text`.
    #[serde(default)]
    pub format: LogFormat,
}

impl Default for Log {
    fn default() -> Self {
        Self {
            filter: default::log_filter(),
            format: LogFormat::default(),
        }
    }
}

/// How log lines look.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For machines: one JSON object a line.
    #[default]
    Json,
    /// For people.
    Text,
}

impl LogFormat {
    /// As the nodes spell it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Text => "text",
        }
    }
}
