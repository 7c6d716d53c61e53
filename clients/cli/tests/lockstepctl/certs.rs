//! Certificates and tokens, which need no cluster.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Output},
};

use super::{json, text};

fn run(dir: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lockstepctl"));
    command.args(args).current_dir(dir).output().unwrap()
}

/// Runs what must succeed.
fn done(dir: &Path, args: &[&str]) -> Output {
    let output = run(dir, args);
    assert!(output.status.success(), "{}", text(&output.stderr));
    output
}

#[test]
fn an_authority_issues_certificates_that_say_whose_they_are() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    done(dir, &["certs", "init", "pki", "--cluster", "c-1"]);
    let again = run(dir, &["certs", "init", "pki"]);
    assert_eq!(
        again.status.code(),
        Some(1),
        "an authority is never replaced"
    );
    let issue = [
        "certs",
        "issue",
        "pki",
        "--node",
        "n-1",
        "--address",
        "a.example,::2",
    ];
    done(dir, &issue);
    let first = fs::read(dir.join("pki/n-1/tls.crt")).unwrap();
    done(dir, &issue);
    assert_ne!(first, fs::read(dir.join("pki/n-1/tls.crt")).unwrap());
    done(
        dir,
        &[
            "certs", "issue", "pki", "--client", "app", "--to", "app", "--days", "7",
        ],
    );
    for key in ["pki/ca.key", "pki/n-1/tls.key", "app/tls.key"] {
        let mode = fs::metadata(dir.join(key)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{key}");
    }
    let files = ["pki/ca.crt", "pki/n-1/tls.crt", "app/tls.crt"];
    let shown = done(
        dir,
        &[&["certs", "show", "--output", "json"], &files[..]].concat(),
    );
    let shown = json(&shown);
    let subjects = ["", "/node/n-1", "/client/app"];
    for (at, subject) in subjects.iter().enumerate() {
        let wanted = format!("spiffe://lockstep.internal/lockstep/c-1{subject}");
        assert_eq!(shown["certificates"][at]["subject"], *wanted);
    }
    let hosts = &shown["certificates"][1]["hosts"];
    assert_eq!(*hosts, serde_json::json!(["localhost", "a.example"]));
    let expires = |at: usize| shown["certificates"][at]["expires_at_ms"].as_u64().unwrap();
    assert!(expires(2) < expires(1) && expires(1) < expires(0));

    for (args, words) in [
        (&["certs", "issue", "pki"][..], "--node"),
        (&["certs", "issue", "pki", "--node", "a/b"], "letters"),
        (
            &["certs", "issue", "nowhere", "--node", "a"],
            "cannot be read",
        ),
        (&["certs", "show", "pki/ca.key"], "no certificate"),
    ] {
        let refused = run(dir, args);
        let told = text(&refused.stderr);
        assert_eq!(refused.status.code(), Some(64), "{told}");
        assert!(told.contains(words), "{words:?}: {told}");
    }
}

#[test]
fn the_nodes_get_the_hash_of_a_token_alone() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let first = text(&done(dir, &["token", "new", "app", "--add-to", "tokens"]).stdout);
    // As if an editor had left out the end of the last line.
    let line = fs::read_to_string(dir.join("tokens")).unwrap();
    fs::write(dir.join("tokens"), line.trim_end()).unwrap();
    let second = text(&done(dir, &["token", "new", "app", "--add-to", "tokens"]).stdout);
    assert_ne!(first, second);
    let secret = first.trim().strip_prefix("app.").unwrap();
    assert_eq!(secret.len(), 64);
    let tokens = fs::read_to_string(dir.join("tokens")).unwrap();
    assert!(!tokens.contains(secret));
    assert_eq!(
        tokens
            .lines()
            .filter(|line| line.starts_with("app "))
            .count(),
        2
    );
    let refused = run(dir, &["token", "new", "two words", "--add-to", "tokens"]);
    assert_eq!(refused.status.code(), Some(64));
}
