//! What a backup holds, whatever its format.
//!
//! Invariant: there is one only of a backup that was read to its end and found whole.

use std::{collections::BTreeMap, io::Read};

use lockstep_client::{BackupEntry, BackupSummary, BackupVerifier};

use super::held;
use crate::{
    backup_file::{FileError, Reader, Record, replay::Content},
    row::Held,
};

/// How many messages or keys each name has.
pub(super) type Counts = BTreeMap<String, u64>;

pub(super) struct Inventory {
    pub(super) format: u8,
    pub(super) summary: BackupSummary,
    pub(super) held: Held,
    pub(super) queues: Counts,
    pub(super) namespaces: Counts,
    /// The namespaces whose Redis credentials were left out.
    pub(super) without_credentials: Vec<String>,
}

impl Inventory {
    pub(super) fn read(input: impl Read) -> Result<Self, FileError> {
        let mut reader = Reader::new(input)?;
        let mut verifier = BackupVerifier::default();
        let (mut queues, mut namespaces) = (Counts::new(), Counts::new());
        while let Some(record) = reader.next()? {
            let (counts, name, count) = match record {
                Record::Part(part) => {
                    verifier.take(&part)?;
                    continue;
                }
                Record::Content(Content::Queue(it)) => (&mut queues, it.name, 0),
                Record::Content(Content::Messages(it)) => {
                    (&mut queues, it.queue, it.messages.len())
                }
                Record::Content(Content::Namespace(it)) => (&mut namespaces, it.name, 0),
                Record::Content(Content::Values(it)) => {
                    (&mut namespaces, it.namespace, it.operations.len())
                }
                Record::Content(Content::Settings(_) | Content::Accounts(_)) => continue,
            };
            *counts.entry(name).or_default() += count as u64;
        }
        let without_credentials = verifier.without_credentials().unwrap_or_default().to_vec();
        let summary = verifier.finish()?;
        let pair = |entry: &BackupEntry| (entry.name.clone(), entry.count);
        queues.extend(summary.queues.iter().map(pair));
        namespaces.extend(summary.namespaces.iter().map(pair));
        let counted = Held {
            queues: queues.len() as u64,
            messages: queues.values().sum(),
            namespaces: namespaces.len() as u64,
            keys: namespaces.values().sum(),
            consistent: false,
        };
        Ok(Self {
            format: reader.format(),
            held: summary.contents.map_or(counted, held),
            summary,
            queues,
            namespaces,
            without_credentials,
        })
    }
}
