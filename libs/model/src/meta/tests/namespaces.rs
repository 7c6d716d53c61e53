//! Namespaces of the cache, by name.

use super::*;
use crate::cache::{
    id::{NamespaceId, NamespaceName},
    store::Definition,
};

fn name(text: &str) -> NamespaceName {
    NamespaceName::new(text).unwrap()
}

fn define(text: &str, manager: &str, max_value_bytes: u32, expected: Option<u64>) -> MetaCommand {
    MetaCommand::DefineNamespace {
        name: name(text),
        manager: manager.to_owned(),
        definition: Definition {
            max_value_bytes,
            ..Definition::default()
        },
        expected,
    }
}

fn delete(namespace: u64, manager: &str) -> MetaCommand {
    MetaCommand::DeleteNamespace {
        namespace: NamespaceId(namespace),
        manager: manager.to_owned(),
    }
}

fn defined(namespace: u64, revision: u64) -> Reply {
    let namespace = NamespaceId(namespace);
    Reply::Meta(MetaReply::Namespace {
        namespace,
        revision,
    })
}

fn refused(refusal: MetaRefusal) -> Reply {
    Reply::Refused(Refusal::Meta(refusal))
}

#[test]
fn an_id_is_given_once_and_all_shards_hear_of_its_end() {
    let mut meta = founded();
    assert_eq!(run(&mut meta, define("a", "", 1, None)), defined(1, 1));
    assert_eq!(run(&mut meta, define("a", "", 1, None)), defined(1, 1));
    let exists = MetaRefusal::NamespaceExists { name: name("a") };
    assert_eq!(run(&mut meta, define("a", "", 2, None)), refused(exists));
    assert_eq!(run(&mut meta, define("a", "", 2, Some(1))), defined(1, 2));
    let told = MetaCommand::NamespaceTold {
        namespace: NamespaceId(1),
        revision: 2,
    };
    assert_eq!(run(&mut meta, told), defined(1, 2));
    assert_eq!(run(&mut meta, delete(1, "")), defined(1, 3));
    assert_eq!(run(&mut meta, delete(1, "")), defined(1, 3));
    // A node that still knows the old one would write into that.
    let leaving = MetaRefusal::NamespaceLeaving { name: name("a") };
    assert_eq!(run(&mut meta, define("a", "", 1, None)), refused(leaving));
    assert_eq!(run(&mut meta, define("b", "", 1, None)), defined(2, 4));
    let query = Query::Meta(MetaQuery::UntoldNamespaces { limit: 10 });
    let Answer::Meta(MetaAnswer::UntoldNamespaces(untold)) = meta.query(&query) else {
        panic!("no answer about namespaces");
    };
    let untold = untold
        .iter()
        .map(|it| (it.namespace.0, it.record.is_some()));
    assert_eq!(untold.collect::<Vec<_>>(), [(1, false), (2, true)]);
    let bytes = encode_versioned(&meta);
    assert_eq!(decode_versioned::<Meta>(&bytes).as_ref(), Ok(&meta));
    let told = MetaCommand::NamespaceTold {
        namespace: NamespaceId(1),
        revision: ENDED,
    };
    run(&mut meta, told);
    assert_eq!(run(&mut meta, define("a", "", 1, None)), defined(3, 5));
}

#[test]
fn a_managed_namespace_is_changed_by_its_manager_alone() {
    let mut meta = founded();
    run(&mut meta, define("a", "SyncCache apps/a", 1, None));
    let managed = || {
        refused(MetaRefusal::NamespaceManaged {
            name: name("a"),
            by: "SyncCache apps/a".to_owned(),
        })
    };
    assert_eq!(run(&mut meta, define("a", "", 2, Some(1))), managed());
    assert_eq!(run(&mut meta, delete(1, "")), managed());
    assert_eq!(run(&mut meta, delete(1, "SyncCache apps/a")), defined(1, 2));
}

#[test]
fn a_protected_namespace_is_deleted_by_nobody_until_that_is_turned_off() {
    let mut meta = founded();
    let protect = MetaCommand::DefineNamespace {
        name: name("a"),
        manager: "its own".to_owned(),
        definition: Definition {
            deletion_protection: true,
            ..Definition::default()
        },
        expected: None,
    };
    assert_eq!(run(&mut meta, protect), defined(1, 1));
    let mut meta = decode_versioned::<Meta>(&encode_versioned(&meta)).unwrap();
    let protected = MetaRefusal::NamespaceProtected { name: name("a") };
    assert_eq!(run(&mut meta, delete(1, "its own")), refused(protected));
    let unprotect = define("a", "its own", 1, Some(1));
    assert_eq!(run(&mut meta, unprotect), defined(1, 2));
    assert_eq!(run(&mut meta, delete(1, "its own")), defined(1, 3));
}
