//! The product has one behaviour. Only the code that reads stored data knows earlier releases and their cluster versions.

use super::{Source, conclude, read, sources};

/// The folders of what users run.
const PRODUCT: [&str; 4] = ["clients/", "libs/", "node/", "operator/"];
/// What may name them, and what it reads. A path without `.rs` is a module with all its files.
const READERS: &[(&str, &str)] = &[
    (
        "libs/model/src/types/cluster_version.rs",
        "the list of versions",
    ),
    ("libs/model/src/meta.rs", "the meta shard's log entries"),
    (
        "libs/model/src/meta/change.rs",
        "the meta shard's log entries",
    ),
    (
        "libs/model/src/meta/command/codec.rs",
        "the meta shard's log entries",
    ),
    (
        "libs/model/src/meta/declare.rs",
        "the meta shard's log entries",
    ),
    (
        "libs/model/src/meta/restore.rs",
        "the meta shard's log entries",
    ),
    ("libs/model/src/meta/codec.rs", "the meta shard's snapshots"),
    (
        "libs/model/src/meta/query.rs",
        "the tables in a node's identity",
    ),
    ("libs/model/src/types/rule/line.rs", "files of rights"),
    (
        "node/src/storage/directory/format.rs",
        "a directory's layout",
    ),
    ("node/src/storage/migration", "directories of layout 2"),
    (
        "operator/src/members/early_releases.rs",
        "claims, and the status of a cluster that waits for its full stop",
    ),
];
/// What may ask a running node for its cluster's version: to refuse a command, to report it, and to raise it.
const ASKERS: [&str; 4] = [
    "node/src/cluster/router.rs",
    "node/src/cluster/status.rs",
    "node/src/frontend/peer.rs",
    "node/src/server/upgrade.rs",
];

fn product() -> Vec<Source> {
    let mut found = sources();
    found.retain(|source| {
        let path = &source.path;
        PRODUCT.iter().any(|folder| path.starts_with(folder))
            && !source.is_test()
            && !path.contains("/examples/")
            && !path.contains("/fake/")
    });
    found
}

/// The number that follows the first `prefix` in a file.
fn number_after(path: &str, prefix: &str) -> u32 {
    let text = read(path);
    let (_, rest) = text.split_once(prefix).expect(prefix);
    let digits = rest.split(|it: char| !it.is_ascii_digit()).next();
    digits.and_then(|it| it.parse().ok()).expect("a number")
}

/// How code and comments name the releases and cluster versions that this build does not serve with.
fn old_names() -> Vec<String> {
    let least = number_after(
        "libs/model/src/types/cluster_version.rs",
        "min: ClusterVersion::V",
    );
    let versions = (1..least).flat_map(|number| {
        [
            format!("ClusterVersion::V{number}"),
            format!("ClusterVersion({number})"),
            format!("cluster version {number}"),
        ]
    });
    let minor = number_after("Cargo.toml", "\nversion = \"0.");
    let releases = (1..minor).map(|minor| format!("0.{minor}.0"));
    let list = read("e2e/testdata/releases/LIST");
    let others = list.split_whitespace().chain(["0.1a", "0.1b"]);
    versions
        .chain(releases)
        .chain(others.map(str::to_owned))
        .collect()
}

/// True if the name stands in the line, and is no part of a longer number.
fn names(line: &str, name: &str) -> bool {
    line.match_indices(name).any(|(at, _)| {
        let (before, after) = (line.split_at(at).0, line.split_at(at + name.len()).1);
        !before.ends_with(|it: char| it.is_ascii_digit() || it == '.')
            && !after.starts_with(|it: char| it.is_ascii_digit())
    })
}

#[test]
fn only_readers_of_stored_data_name_earlier_releases() {
    let old = old_names();
    let mut unused: Vec<_> = READERS.iter().map(|(path, _)| *path).collect();
    let mut complaints = Vec::new();
    for source in product() {
        let reader = READERS
            .iter()
            .find(|(path, _)| source.path.starts_with(path));
        for (number, line) in (1..).zip(source.production().lines()) {
            match (old.iter().find(|name| names(line, name)), reader) {
                (None, _) => {}
                (Some(_), Some((reader, _))) => unused.retain(|path| path != reader),
                (Some(name), None) => complaints.push(format!(
                    "{}:{number}: {name} is not served: delete this, or move it to a reader of stored data",
                    source.path
                )),
            }
        }
    }
    let unused = unused.iter();
    complaints.extend(unused.map(|path| format!("{path} names none: take it out of READERS")));
    conclude(&complaints);
}

#[test]
fn services_do_not_ask_for_the_cluster_version() {
    let asks = |source: &Source| {
        let code: String = source.production().split_whitespace().collect();
        code.contains("directory().version()") || code.contains("directory.version()")
    };
    let complaints: Vec<String> = product()
        .iter()
        .filter(|source| asks(source) && !ASKERS.contains(&source.path.as_str()))
        .map(|source| {
            format!(
                "{}: put a new command behind its version in `needed_by`, and the router refuses it until then",
                source.path
            )
        })
        .collect();
    conclude(&complaints);
}
