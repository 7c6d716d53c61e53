//! The build script of every program: sets `LOCKSTEP_COMMIT` to the commit that is being built.
//!
//! It comes from the variable of that name, for builds without the repository such as those of images, or else from git.

#![expect(
    clippy::print_stdout,
    reason = "that is how a build script talks to cargo"
)]

use std::{env, path::Path, process::Command};

/// Digits of the commit that are kept.
const SHORT: usize = 7;

fn main() {
    println!("cargo::rerun-if-env-changed=LOCKSTEP_COMMIT");
    let given = env::var("LOCKSTEP_COMMIT").ok();
    let commit = given.filter(|commit| !commit.is_empty()).or_else(from_git);
    // It becomes part of a semantic version, and of a node's record, which is bounded.
    let digits = commit.iter().flat_map(|commit| commit.chars());
    let commit: String = digits
        .filter(char::is_ascii_alphanumeric)
        .take(SHORT)
        .collect();
    let commit = if commit.is_empty() {
        "unknown"
    } else {
        &commit
    };
    println!("cargo::rustc-env=LOCKSTEP_COMMIT={commit}");
}

fn from_git() -> Option<String> {
    // An unpacked archive may lie inside some other repository.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // Cargo would take a missing file for one that always changes.
        if let Some(path) = git(&["rev-parse", "--git-path", name])
            && Path::new(&path).exists()
        {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
