//! Telling who holds now, some locks at a time.
//!
//! Invariant: when all is told, whoever has followed knows each holder as of one revision: a lock is told as it
//! is when its part is read, and what changes it afterwards is told too.

use std::sync::Arc;

use lockstep_model::{LockName, Machine, Revision, locks::change::Change};
use tokio::time::timeout;

use super::{CATCH_UP, End, PAGE, Telling, next_page, page_bytes, target::Target};
use crate::replica::Replica;

/// Tells the present holders, and the revision of that; none if the replica does not serve any more.
pub(super) async fn tell(
    replica: &Arc<Replica>,
    target: &Target,
    telling: &mut Telling,
) -> Result<Option<Revision>, End> {
    let mut latest = replica.history.latest();
    // The last lock that was told, and the revision up to which those before are known.
    let mut told: Option<(LockName, Revision)> = None;
    loop {
        let after = told.as_ref().map(|(name, _)| name);
        let known = *latest.borrow();
        let read = || {
            Ok(match &*replica.machine.read() {
                Machine::Data(shard) => (shard.revision(), target.present(shard, after, PAGE)),
                Machine::Meta(_) => (Revision(0), Vec::new()),
            })
        };
        let (revision, holds, charge) = telling.read(read).await?;
        if revision < known {
            // The machine is empty while a snapshot is installed.
            return Ok(None);
        }
        // The history gets the changes of an entry just after the machine.
        let noted = latest.wait_for(|latest| *latest >= revision);
        if !matches!(timeout(CATCH_UP, noted).await, Ok(Ok(_))) {
            return Ok(None);
        }
        if let Some((name, since)) = &told {
            changes(replica, target, telling, name, (*since, revision)).await?;
        }
        let is_last = holds.len() < PAGE;
        if let Some(last) = holds.last() {
            told = Some((last.name.clone(), revision));
        }
        let mut holds = holds.into_iter();
        while holds.len() > PAGE {
            let part: Vec<Change> = holds.by_ref().take(PAGE).collect();
            let charge = telling.room.in_transit(page_bytes(&part));
            telling.tell(None, part, charge).await?;
        }
        let known = is_last.then_some(revision);
        telling.tell(known, holds.collect(), charge).await?;
        if known.is_some() {
            return Ok(known);
        }
    }
}

/// Tells the changes after one revision and up to another, of locks up to `name`.
async fn changes(
    replica: &Replica,
    target: &Target,
    telling: &mut Telling,
    name: &LockName,
    (after, until): (Revision, Revision),
) -> Result<(), End> {
    let mut cursor = after;
    while cursor < until {
        let is_wanted = |change: &Change| {
            change.revision <= until && change.name <= *name && target.takes(&change.name)
        };
        let read = || next_page(replica, cursor, is_wanted);
        let (Some(last), concerned, charge) = telling.read(read).await? else {
            break;
        };
        cursor = last;
        if !concerned.is_empty() {
            telling.tell(None, concerned, charge).await?;
        }
    }
    Ok(())
}
