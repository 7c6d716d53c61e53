//! `backup verify`.
//!
//! Invariant: it reads the file once, and needs neither a cluster nor room on a disk.

use std::{
    fs::File,
    io::{self, BufReader, Read},
    path::Path,
};

use lockstep_envelope::Keyring;
use lockstep_model::text::printable;
use serde_json::{Value, json};

use super::{
    cannot,
    inventory::{Counts, Inventory},
    is_dash, no_backup,
};
use crate::{
    args::Format,
    backup_file::sealed::Sealed,
    exit::Failure,
    output::Output,
    row::{BackupVerified, unix_ms},
    span,
    table::Table,
};

/// Checks a backup, and prints what it holds: its totals, or the `list` of its names.
pub(crate) fn verify(
    file: &Path,
    key_file: Option<&Path>,
    list: bool,
    output: &Output,
) -> Result<(), Failure> {
    let keys = key_file.map(Keyring::read).transpose()?;
    let input: Box<dyn Read> = if is_dash(file) {
        Box::new(io::stdin().lock())
    } else {
        Box::new(File::open(file).map_err(|error| cannot(file, "be read", &error))?)
    };
    let input = Sealed::new(BufReader::new(input), keys.as_ref());
    let inventory = Inventory::read(input).map_err(|error| no_backup(file, &error))?;
    if list {
        return print_names(&inventory, output);
    }
    let (format, summary, held) = (inventory.format, inventory.summary, inventory.held);
    let counted = |number| summary.contents.map(|_| number);
    let verified = BackupVerified {
        format,
        encrypted: keys.is_some(),
        cluster_id: summary.cluster_id.clone(),
        version: summary.version.clone(),
        taken_at_ms: unix_ms(summary.taken_at),
        shards: summary.shards,
        held,
        topics: counted(summary.topics),
        users: counted(summary.users),
        roles: counted(summary.roles),
    };
    match output.format() {
        Format::Json => output.json(&verified),
        Format::Table => output.write(&describe(&verified, &span::show_age(summary.taken_at))),
    }
}

fn print_names(inventory: &Inventory, output: &Output) -> Result<(), Failure> {
    let Inventory {
        queues, namespaces, ..
    } = inventory;
    let rows = |all: &Counts, items: &str| -> Vec<Value> {
        let all = all.iter();
        all.map(|(name, count)| json!({"name": name, (items): count}))
            .collect()
    };
    let table = |all: &Counts, head| {
        let mut table = Table::new(head);
        for (name, count) in all {
            table.row([name.clone().into(), count.to_string().into()]);
        }
        table.render(output.has_colour())
    };
    match output.format() {
        Format::Json => output.json(
            &json!({"queues": rows(queues, "messages"), "namespaces": rows(namespaces, "keys")}),
        ),
        Format::Table => output.write(&format!(
            "{}\n{}",
            table(queues, ["QUEUE", "MESSAGES"]),
            table(namespaces, ["NAMESPACE", "KEYS"])
        )),
    }
}

fn describe(backup: &BackupVerified, age: &str) -> String {
    let held = &backup.held;
    let or_unknown = |number: Option<u64>| number.map_or("-".to_owned(), |it| it.to_string());
    let yes_or_no = |is: bool| if is { "yes" } else { "no" }.to_owned();
    let rows = [
        ("cluster", printable(&backup.cluster_id)),
        (
            "taken",
            format!("{age} ago, by version {}", printable(&backup.version)),
        ),
        ("format", backup.format.to_string()),
        ("encrypted", yes_or_no(backup.encrypted)),
        ("consistent cut", yes_or_no(held.consistent)),
        ("shards", backup.shards.to_string()),
        ("queues", held.queues.to_string()),
        ("messages", held.messages.to_string()),
        ("topics", or_unknown(backup.topics)),
        ("namespaces", held.namespaces.to_string()),
        ("cached keys", held.keys.to_string()),
        ("users", or_unknown(backup.users)),
        ("roles", or_unknown(backup.roles)),
    ];
    let lines = rows.map(|(name, value)| format!("{name:<16}{value}\n"));
    format!("the backup is intact\n{}", lines.concat())
}
