//! `kubectl apply` installs what Helm would.

use std::process::Command;

use super::root;

#[test]
fn install_yaml_is_generated_from_the_charts() {
    let checked = Command::new(root().join("charts/render"))
        .arg("--check")
        .output()
        .expect("the script starts");
    assert!(
        checked.status.success(),
        "{}",
        String::from_utf8_lossy(&checked.stderr)
    );
}
