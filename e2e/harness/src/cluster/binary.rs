//! Finds the node program of this build.

use std::{env, path::PathBuf};

use anyhow::{Context, ensure};

/// `LOCKSTEP_NODE_BIN`, or else `lockstep-node` in the nearest directory above this program that has one.
/// Cargo puts a build's programs into one directory, and its tests some levels below that.
pub(super) fn node_program() -> anyhow::Result<PathBuf> {
    if let Some(path) = env::var_os("LOCKSTEP_NODE_BIN") {
        let path = PathBuf::from(path);
        ensure!(
            path.is_file(),
            "LOCKSTEP_NODE_BIN names {}, which is no file",
            path.display()
        );
        return Ok(path);
    }
    let this = env::current_exe().context("where this program is")?;
    let name = format!("lockstep-node{}", env::consts::EXE_SUFFIX);
    let mut beside = this.ancestors().skip(1).map(|dir| dir.join(&name));
    beside.find(|path| path.is_file()).with_context(|| {
        format!(
            "no {name} beside {}: run this through `make`, which builds it, or name it \
             in LOCKSTEP_NODE_BIN",
            this.display()
        )
    })
}
