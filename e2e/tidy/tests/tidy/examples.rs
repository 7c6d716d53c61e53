//! Every example in the documents says how it is kept right, and what it says of the shell parses.
//!
//! Others are checked where their language is read: `run` by `e2e/drill/tests/cluster/documents.rs`, TOML by the node's
//! configuration, YAML by the operator's types, Rust by the client's doc tests. Python is run by
//! `clients/python/tests/test_documents.py`, Go by `clients/go/config_test.go`, Java by `clients/java/package-test/run`, and
//! TypeScript by `clients/typescript/tests/package.test.ts`.

use std::{
    io::Write as _,
    process::{Command, Stdio},
};

use lockstep_tidy::{Example, Tag, examples};

use super::{conclude, root};

/// Languages that some test checks.
const CHECKED: [&str; 6] = ["sh", "toml", "yaml", "rust", "java", "xml"];
/// Languages that some test runs.
const RUN: [&str; 6] = ["sh", "python", "rust", "go", "java", "ts"];

#[test]
fn every_example_is_kept_right() {
    let examples = examples(&root()).expect("the documents");
    assert!(!examples.is_empty(), "no examples were found");
    let complaints: Vec<String> = examples
        .iter()
        .filter_map(|example| {
            let what = complaint(example)?;
            Some(format!("{}:{}: {what}", example.document, example.line))
        })
        .collect();
    conclude(&complaints);
}

fn complaint(example: &Example) -> Option<String> {
    let language = example.language.as_str();
    match example.tag {
        None => Some("end the line with how it is kept right: run, check or text".to_owned()),
        Some(Tag::Text) => None,
        Some(Tag::Run) if !RUN.contains(&language) => {
            Some(format!("{language} is not run: check or text"))
        }
        Some(Tag::Check) if !CHECKED.contains(&language) => {
            Some(format!("nothing checks {language}: text"))
        }
        Some(Tag::Run | Tag::Check) if language == "sh" => unparsable(&example.text),
        Some(Tag::Run | Tag::Check) => None,
    }
}

/// What `bash` has against a script, without running it.
fn unparsable(script: &str) -> Option<String> {
    let mut bash = Command::new("bash")
        .arg("-n")
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("bash");
    let mut stdin = bash.stdin.take().expect("its input is a pipe");
    stdin.write_all(script.as_bytes()).expect("bash reads");
    drop(stdin);
    let said = bash.wait_with_output().expect("bash ends");
    (!said.status.success()).then(|| String::from_utf8_lossy(&said.stderr).into_owned())
}
