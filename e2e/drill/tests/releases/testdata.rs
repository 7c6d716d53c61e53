//! Where the releases' data is, and that it stays as the releases wrote it.

use std::{fs, path::PathBuf, process::Command};

use lockstep_harness::figure::workspace_root;

/// The folder of one release.
pub(crate) fn folder(release: &str) -> PathBuf {
    workspace_root().join("e2e/testdata/releases").join(release)
}

/// The releases' commits, oldest first.
pub(crate) fn releases() -> Vec<String> {
    let list = fs::read_to_string(folder("LIST")).expect("the list of releases");
    list.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn the_stored_data_of_each_release_is_unchanged() {
    for release in releases() {
        let checked = Command::new("sha256sum")
            .args(["--check", "--strict", "SHA256SUMS"])
            .current_dir(folder(&release))
            .output()
            .expect("the release has a folder");
        assert!(
            checked.status.success(),
            "users have this data of {release} on their disks: restore it, and make the code read it: {checked:?}"
        );
    }
}
