//! One step of a case, as its file has it.
//!
//! Invariant: an unknown field is an error, so no argument is ignored.

use std::{collections::BTreeMap, time::Duration};

use lockstep_client::Wait;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Step {
    #[serde(rename = "do")]
    pub(crate) operation: String,
    #[serde(rename = "as")]
    pub(crate) label: String,
    pub(crate) on: String,
    expect: Value,
    error: Option<String>,
    #[serde(deserialize_with = "even_null")]
    pub(crate) until: Option<Value>,
    pub(crate) times: Option<u32>,
    pub(crate) task: Option<String>,
    steps: Vec<Self>,
    pub(crate) node: usize,
    pub(crate) name: String,
    pub(crate) names: Vec<String>,
    pub(crate) shared: bool,
    pub(crate) owner: String,
    wait_ms: Option<u64>,
    ttl_ms: Option<u64>,
    pub(crate) max_hold_ms: Option<u64>,
    pub(crate) every_ms: u64,
    pub(crate) cron: Option<String>,
    pub(crate) time_zone: Option<String>,
    pub(crate) start_with_next: bool,
    pub(crate) catch_up: Option<u32>,
    ttl_if_new_ms: Option<u64>,
    pub(crate) clear_ttl: bool,
    pub(crate) size: u32,
    pub(crate) permits: u32,
    pub(crate) priority: u8,
    pub(crate) key: String,
    pub(crate) value: String,
    pub(crate) id: String,
    pub(crate) delay_ms: u64,
    pub(crate) max_deliveries: Option<u32>,
    pub(crate) max_bytes: u64,
    pub(crate) single_active: bool,
    pub(crate) min_backoff_ms: Option<u64>,
    pub(crate) max_backoff_ms: Option<u64>,
    pub(crate) attempt_timeout_ms: Option<u64>,
    pub(crate) dead_letters_block_key: bool,
    pub(crate) deletion_protection: bool,
    pub(crate) fence: Option<String>,
    pub(crate) values: Vec<String>,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) if_absent: bool,
    pub(crate) if_present: bool,
    pub(crate) if_version: Option<String>,
    pub(crate) by: i64,
}

impl Step {
    /// The steps that this one stands for in a cluster of so many nodes.
    pub(crate) fn unrolled(&self, nodes: usize) -> Vec<Self> {
        if self.operation != "each_node" {
            return vec![self.clone()];
        }
        let round = |node| {
            self.steps
                .iter()
                .cloned()
                .map(move |step| Self { node, ..step })
        };
        (0..nodes).flat_map(round).collect()
    }

    pub(crate) fn expected(&self) -> Value {
        self.error
            .as_deref()
            .map_or_else(|| self.expect.clone(), refusal)
    }

    pub(crate) const fn wait(&self) -> Wait {
        match self.wait_ms {
            None => Wait::Forever,
            Some(0) => Wait::Try,
            Some(limit) => Wait::AtMost(Duration::from_millis(limit)),
        }
    }

    pub(crate) fn ttl(&self) -> Option<Duration> {
        self.ttl_ms.map(Duration::from_millis)
    }

    pub(crate) fn ttl_if_new(&self) -> Option<Duration> {
        self.ttl_if_new_ms.map(Duration::from_millis)
    }
}

/// The outcome of a step that was refused.
pub(crate) fn refusal(reason: &str) -> Value {
    json!({ "error": reason })
}

fn even_null<'a, D: Deserializer<'a>>(from: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(from).map(Some)
}
