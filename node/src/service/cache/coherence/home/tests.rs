use std::collections::BTreeSet;

use lockstep_model::cache::{
    content::{Answers, KeptAnswer, Told, Write},
    id::{ClientId, GrantNumber, NamespaceId, Version},
    operation::{Store, Ttl},
    store::Definition,
};
use tokio::time::timeout;

use super::*;
use crate::server::replica_host::tests::Alone;

/// Far longer than anything takes.
const PATIENCE: Duration = Duration::from_secs(20);
const NAMESPACE: NamespaceId = NamespaceId(1);

/// A node with a namespace, and the home of its keys.
async fn start() -> (Alone, Arc<ShardHome>, Term) {
    let alone = Alone::start().await;
    let set = CacheCommand::Set {
        namespace: NAMESPACE,
        revision: 1,
        definition: Definition::default(),
    };
    alone.command(set.into()).await.unwrap();
    loop {
        let home = alone.cache.homes.get(alone.replica.shard);
        if let Some(home) = home
            && let Some(term) = home.term()
        {
            return (alone, home, term);
        }
        sleep(Duration::from_millis(5)).await;
    }
}

fn key() -> CacheKey {
    CacheKey::new(NAMESPACE, b"key").unwrap()
}

const fn version(sequence: u64) -> Version {
    Version {
        term: Term(9),
        grant: GrantNumber(1),
        sequence,
    }
}

fn write(base: Version, version: Version) -> Proposal {
    let write = Write {
        base,
        version,
        store: Store::Put(CacheValue::new(b"value").unwrap()),
        ttl: Ttl::Usual,
        answers: Answers::default(),
    };
    Proposal::Write(key(), write)
}

/// Nobody could use the key until there is another home.
#[tokio::test]
async fn a_write_that_is_refused_is_not_proposed_for_ever() {
    let (_alone, home, term) = start().await;
    // The key has never had the first.
    let proposed = home.propose(term, write(version(1), version(2)));
    let proposed = timeout(PATIENCE, proposed).await;
    proposed.expect("it is proposed for ever");
}

/// A Redis may be behind it that knows the key: it must not be taken to hold nothing.
#[tokio::test]
async fn a_key_of_a_namespace_that_is_not_known_yet_is_not_granted() {
    let (alone, home, _) = start().await;
    let namespace = NamespaceId(2);
    let key = CacheKey::new(namespace, b"key").unwrap();
    assert!(home.is_elsewhere(&key));
    let remove = CacheCommand::Remove { namespace };
    alone.command(remove.into()).await.unwrap();
    assert!(!home.is_elsewhere(&key));
}

/// The lead was lost and won again, and the next home may have given the key to somebody else.
#[tokio::test]
async fn an_earlier_home_proposes_nothing() {
    let (alone, home, term) = start().await;
    let earlier = Term(term.0 - 1);
    let left = Home::new(earlier, home.timing, now(), BTreeSet::new());
    *home.home.lock() = Some(left);
    let proposed = Arc::clone(&home).propose(earlier, write(Version::NONE, version(1)));
    timeout(PATIENCE, proposed).await.unwrap();
    let Machine::Data(shard) = &*alone.replica.machine.read() else {
        panic!("no data shard");
    };
    assert_eq!(shard.cache().get(&key()).body, None);
}

#[tokio::test]
async fn a_grant_has_the_answer_of_a_deletion_whose_row_is_gone() {
    let (_alone, home, term) = start().await;
    let mut answers = Answers::default();
    answers.keep(KeptAnswer {
        client: ClientId(7),
        serial: lockstep_model::Serial(1),
        version: version(1),
        told: Told::Written,
    });
    let delete = Write {
        base: Version::NONE,
        version: version(1),
        store: Store::Remove,
        ttl: Ttl::Usual,
        answers: answers.clone(),
    };
    let proposal = Proposal::Write(key(), delete);
    Arc::clone(&home).propose(term, proposal).await;
    let has_row = || home.store(|store| store.row(NAMESPACE, b"key").is_some());
    assert_eq!(has_row(), Some(true));
    home.archive(term, NAMESPACE).await;
    assert_eq!(has_row(), Some(false));
    let found = home.store(|store| store.get(&key()).answers);
    assert_eq!(found, Some(answers));
}
