//! The repository works wherever it is cloned: only `.ci/run` may use the folder `shared` beside it.

use std::{fs, process::Command};

use super::{conclude, root};

#[test]
fn only_ci_names_the_folder_beside_the_repository() {
    let listed = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .current_dir(root())
        .output();
    let Some(listed) = listed.ok().filter(|listed| listed.status.success()) else {
        return println!("skipped: this is not a git checkout");
    };
    // In pieces, or this file would name it. The second is how a script names it: $(dirname "$root")/...
    let names = ["..", ")"].map(|parent| format!("{parent}/shared"));
    let mut complaints = Vec::new();
    let files = String::from_utf8_lossy(&listed.stdout);
    for file in files.lines().filter(|file| *file != ".ci/run") {
        let bytes = fs::read(root().join(file)).unwrap_or_default();
        for (number, line) in (1..).zip(String::from_utf8_lossy(&bytes).lines()) {
            let mut after = names.iter().flat_map(|name| line.split(name).skip(1));
            if after.any(|rest| !rest.starts_with(['.', '_', '-'])) {
                complaints.push(format!(
                    "{file}:{number}: take this path from a variable, and set that in .ci/run"
                ));
            }
        }
    }
    conclude(&complaints);
}
