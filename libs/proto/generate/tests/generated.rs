//! Generates `src/gen` from `lockstep/**/*.proto` and fails where the committed code differs.
//!
//! `make gen` writes instead of comparing. A workspace of its own, because protox would change the
//! features of the node's dependencies.
//! The compiler is protox: no protoc is needed anywhere.

use std::{fs, path::Path};

use prost::Message as _;

/// All `lockstep/SERVICE/VERSION/*.proto`, in order.
fn protos(root: &Path) -> Vec<String> {
    let below = |dir: String| {
        let names = files(&root.join(&dir)).into_iter();
        names.map(move |name| format!("{dir}/{name}"))
    };
    let services = below("lockstep".to_owned());
    services.flat_map(below).flat_map(below).collect()
}

fn generate(root: &Path, out: &Path) {
    let descriptors = protox::compile(protos(root), [root]).expect("the protos compile");
    fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec()).expect("write descriptors");
    tonic_prost_build::configure()
        .out_dir(out)
        // Bodies are handed on without a copy.
        .bytes(".lockstep.raft.v2")
        .bytes(".lockstep.queue.v1")
        .bytes(".lockstep.cache.v1")
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)
        .expect("code is generated");
}

fn files(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> = fs::read_dir(dir)
        .expect("directory is there")
        .map(|entry| {
            entry
                .expect("entry")
                .file_name()
                .into_string()
                .expect("UTF-8")
        })
        .collect();
    names.sort();
    names
}

#[test]
fn committed_code_is_what_the_protos_generate() {
    // Asked at run time: several clones share a target directory, and with it this test's binary.
    let here = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs this");
    let root = Path::new(&here).parent().expect("proto is above");
    let committed = root.join("src/gen");
    if std::env::var_os("LOCKSTEP_GEN").is_some_and(|how| how == "write") {
        fs::create_dir_all(&committed).expect("create src/gen");
        generate(root, &committed);
        return;
    }
    let fresh = tempfile::tempdir().expect("temporary directory");
    generate(root, fresh.path());
    assert_eq!(files(&committed), files(fresh.path()), "run `make gen`");
    for name in files(&committed) {
        let same = fs::read(committed.join(&name)).ok() == fs::read(fresh.path().join(&name)).ok();
        assert!(same, "src/gen/{name} is stale: run `make gen`");
    }
}
