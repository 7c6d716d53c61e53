//! What a client has chosen of a backup.
//!
//! Invariant: no name of the backup is chosen twice, and no two get the same new name.

use std::collections::{BTreeMap, BTreeSet};

use lockstep_model::{
    backup::{MAX_CHOSEN, Piece},
    meta::{NamespaceRecord, QueueRecord},
    name::Name,
};
use lockstep_proto::cluster::v1 as pb;
use tonic::Status;

use super::{super::stream::PieceReader, Read};
use crate::{
    auth::{Access, Right, Service, Verb},
    error::fault::Fault,
};

const QUEUES: &str = "selection.queues";
const NAMESPACES: &str = "selection.namespaces";

/// The new name for each name in the backup.
#[derive(Clone)]
pub(super) struct Selection {
    queues: BTreeMap<Name, Name>,
    namespaces: BTreeMap<Name, Name>,
}

/// A chosen queue or namespace.
pub(super) struct Chosen<R> {
    /// As the backup has it.
    pub(super) saved: R,
    /// The name that it gets.
    pub(super) name: Name,
    /// That of a queue's dead-letter queue: its new one if it is chosen too.
    pub(super) dead_letter: Option<Name>,
}

/// All that is chosen.
#[derive(Default)]
pub(super) struct Saved {
    pub(super) queues: Vec<Chosen<QueueRecord>>,
    pub(super) namespaces: Vec<Chosen<NamespaceRecord>>,
}

impl Selection {
    pub(super) fn new(wire: &pb::RestoreSelection) -> Result<Self, Fault> {
        if wire.queues.is_empty() && wire.namespaces.is_empty() {
            return Err(Fault::invalid(
                "selection",
                "must name a queue or a namespace",
            ));
        }
        Ok(Self {
            queues: names(QUEUES, &wire.queues)?,
            namespaces: names(NAMESPACES, &wire.namespaces)?,
        })
    }

    /// Checks the right to administer the new names, and watches it from then on.
    pub(super) fn right(&self, access: &Access) -> Result<Right, Fault> {
        let all = [
            (Service::Queue, self.queues.clone()),
            (Service::Cache, self.namespaces.clone()),
        ];
        let check = move |access: &Access| {
            all.iter().try_for_each(|(service, names)| {
                let access = access.access(*service, "Restore");
                access.may(Verb::Admin, names.values().map(Name::as_str))
            })
        };
        let right = Right::new(access, check.clone());
        check(access)?;
        Ok(right)
    }

    /// For the audit log.
    pub(super) fn describe(&self) -> serde_json::Value {
        let new = |names: &BTreeMap<Name, Name>| -> Vec<String> {
            names.values().map(ToString::to_string).collect()
        };
        serde_json::json!({"queues": new(&self.queues), "namespaces": new(&self.namespaces)})
    }

    /// Reads the definitions, with which the contents begin. Also returns the piece that follows them.
    pub(super) async fn read_definitions(
        &self,
        pieces: &mut PieceReader,
    ) -> Result<(Saved, Option<Read>), Status> {
        let (mut saved, mut missing) = (Saved::default(), self.clone());
        // A queue comes after its dead-letter queue.
        let mut new_names = BTreeMap::new();
        let next = loop {
            match pieces.read().await? {
                Some((Piece::Queues(records), _)) => {
                    for record in records {
                        let name = missing.queues.remove(&record.name);
                        let target = record.definition.dead_letter;
                        let dead_letter = target.and_then(|id| new_names.get(&id)).cloned();
                        new_names
                            .insert(record.queue, name.as_ref().unwrap_or(&record.name).clone());
                        saved.queues.extend(name.map(|name| Chosen {
                            saved: record,
                            name,
                            dead_letter,
                        }));
                    }
                }
                Some((Piece::Namespaces(records), _)) => {
                    for record in records {
                        let name = missing.namespaces.remove(&record.name);
                        saved.namespaces.extend(name.map(|name| Chosen {
                            saved: record,
                            name,
                            dead_letter: None,
                        }));
                    }
                }
                next => break next,
            }
        };
        for (field, names) in [(QUEUES, missing.queues), (NAMESPACES, missing.namespaces)] {
            if let Some(name) = names.keys().next() {
                let words = format!(
                    "must be in the backup, and {name} is not: `lockstepctl backup verify --list` shows what it has"
                );
                return Err(Fault::invalid(field, words).into());
            }
        }
        Ok((saved, next))
    }
}

fn names(field: &str, wire: &[pb::RestoreName]) -> Result<BTreeMap<Name, Name>, Fault> {
    if wire.len() > MAX_CHOSEN {
        let words = format!("must be at most {MAX_CHOSEN}: restore the others afterwards");
        return Err(Fault::invalid(field, words));
    }
    let parse = |text: &str| Name::new(text).map_err(|bad| Fault::invalid(field, bad.to_string()));
    let (mut names, mut taken) = (BTreeMap::new(), BTreeSet::new());
    for one in wire {
        let name = parse(&one.name)?;
        let new = match one.new_name.as_str() {
            "" => name.clone(),
            new => parse(new)?,
        };
        let twice = [
            (names.contains_key(&name), &name),
            (taken.contains(&new), &new),
        ];
        if let Some((_, twice)) = twice.iter().find(|(is_there, _)| *is_there) {
            return Err(Fault::invalid(
                field,
                format!("must not have {twice} twice"),
            ));
        }
        taken.insert(new.clone());
        names.insert(name, new);
    }
    Ok(names)
}
