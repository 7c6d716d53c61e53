//! `encryption keygen` and `encryption status`.
//!
//! Invariant: keys are shown by their ids alone, and a new one never displaces an old one.

use std::path::Path;

use lockstep_client::Client;
use lockstep_envelope::Keyring;
use serde_json::json;

use super::certs::replace;
use crate::{
    args::Format,
    exit::Failure,
    output::Output,
    table::{Cell, Table},
};

/// Puts a new key at the top of a file.
pub(crate) fn keygen(file: &Path, output: &Output) -> Result<(), Failure> {
    let keys = if file.exists() {
        Keyring::read(file)?.rotated()
    } else {
        Keyring::generate()
    };
    replace(file, keys.expose().as_bytes())?;
    match output.format() {
        Format::Json => output.json(&json!({"key_id": keys.id().to_string()})),
        Format::Table => output.write(&format!("{}\n", keys.id())),
    }
}

/// Shows each node's key.
pub(crate) async fn status(client: &Client, output: &Output) -> Result<(), Failure> {
    let (mut rows, mut table) = (Vec::new(), Table::new(["NODE", "KEY"]));
    for node in client.status().await?.nodes {
        let key = node.security.map(|security| security.encryption_key_id);
        rows.push(json!({"name": node.name, "reachable": key.is_some(), "key_id": key}));
        let key = match key {
            None => Cell::bad("no answer"),
            Some(None) => Cell::bad("not encrypted"),
            Some(Some(id)) => id.into(),
        };
        table.row([node.name.into(), key]);
    }
    match output.format() {
        Format::Json => output.json(&json!({"nodes": rows})),
        Format::Table => output.write(&table.render(output.has_colour())),
    }
}
