//! `certs init --nodes`: all that a small cluster needs to be secure, in one step.
//!
//! Invariant: run again, it renews the certificates, and keeps the authority, the rules and the tokens.

use std::{fs, path::Path};

use lockstep_client::subject::Role;

use super::{AUTHORITY, Issuer, cannot_write, replace};
use crate::{args::Init, command::token, exit::Failure};

/// Nothing renews them while the cluster runs, so they last longer than those of `certs issue`.
const DAYS: u32 = 365;
/// The clients that every cluster needs, with their rules.
const CLIENTS: [(&str, &str); 2] = [("admin", "* admin *"), ("monitor", "cluster read *")];

/// Writes the directories `nodes`, `admin` and `monitor` beside the authority.
pub(super) fn write(asked: &Init) -> Result<(), Failure> {
    let issuer = Issuer::read(&asked.dir)?;
    let nodes = asked.dir.join("nodes");
    begin(&nodes, &issuer)?;
    for prefix in &asked.nodes {
        for name in (1..=asked.count).map(|number| format!("{prefix}{number}")) {
            let hosts = [asked.address.as_slice(), std::slice::from_ref(&name)].concat();
            issuer.issue(Role::Node, &name, &hosts, DAYS, &nodes, &name)?;
        }
    }
    if !nodes.join("rights").exists() {
        let rules = CLIENTS.map(|(name, rule)| format!("{name} {rule}\n"));
        replace(&nodes.join("rights"), rules.concat().as_bytes())?;
    }
    for (name, _) in CLIENTS {
        let own = asked.dir.join(name);
        begin(&own, &issuer)?;
        issuer.issue(Role::Client, name, &[], DAYS, &own, "tls")?;
        if !own.join("token").exists() {
            let token = token::add_to_file(name, &nodes.join("tokens"))?;
            replace(
                &own.join("token"),
                format!("{}\n", token.secret()).as_bytes(),
            )?;
        }
    }
    Ok(())
}

fn begin(dir: &Path, issuer: &Issuer) -> Result<(), Failure> {
    fs::create_dir_all(dir).map_err(|error| cannot_write(dir, &error))?;
    replace(&dir.join(AUTHORITY), &issuer.pem)
}
