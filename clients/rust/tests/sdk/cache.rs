//! The cache against nodes in memory that fail.

#![expect(clippy::unwrap_used, reason = "a test ends there")]

use std::time::Duration;

use lockstep_client::{
    Cache, CacheError, Client, NamespaceSettings, Reason, RequestError, TypedEntry, TypedReadError,
    WritePolicy, Written,
    fake::{FakeCluster, Fault},
};
use tokio::{task::JoinSet, time::timeout};
use tonic::Code;

/// How long anything may take.
const PATIENCE: Duration = Duration::from_secs(10);

async fn cache(fake: &FakeCluster) -> (Client, Cache) {
    let client = fake.client().await.unwrap();
    let settings = NamespaceSettings::default();
    client.namespaces().create("n", &settings).await.unwrap();
    let cache = client.cache("n");
    (client, cache)
}

async fn soon<T>(future: impl IntoFuture<Output = T>) -> T {
    timeout(PATIENCE, future).await.unwrap()
}

fn reason<T>(result: Result<T, CacheError>) -> Option<Reason> {
    match result {
        Err(CacheError::Refused(error)) => Some(error.reason),
        Ok(_) | Err(_) => None,
    }
}

#[tokio::test]
async fn keys_are_written_under_conditions_counted_and_deleted() {
    let fake = FakeCluster::start(1).await;
    let (_client, cache) = cache(&fake).await;
    assert_eq!(cache.get("a").await.unwrap(), None);
    let Written::Yes(first) = cache.put("a", "1").if_absent().await.unwrap() else {
        panic!("the key was there");
    };
    let found = cache.put("a", "2").if_absent().await.unwrap();
    assert_eq!(found, Written::No(first));
    let second = cache.put("a", "2").if_version(first).await.unwrap();
    assert!(second.is_written() && second.version() > first);
    assert!(
        !cache
            .put("a", "3")
            .if_value("1")
            .await
            .unwrap()
            .is_written()
    );
    assert_eq!(cache.increment("a", 40).await.unwrap(), 42);
    let entry = cache.get("a").await.unwrap().unwrap();
    assert_eq!(&*entry.value, b"42");
    assert!(
        !cache
            .delete("a")
            .if_version(first)
            .await
            .unwrap()
            .is_written()
    );
    assert!(cache.delete("a").await.unwrap().is_written());
    assert!(!cache.delete("a").await.unwrap().is_written());
    cache
        .put("a", "text")
        .ttl(Duration::from_secs(2))
        .await
        .unwrap();
    assert_eq!(
        reason(cache.increment("a", 1).await),
        Some(Reason::NotANumber)
    );
    let ttl = |fake: &FakeCluster| fake.state().caches.by_name["n"].keys[&b"a"[..]].ttl_ms;
    assert_eq!(ttl(&fake), 2_000);
    assert!(cache.touch("a", None).await.unwrap().is_written());
    assert_eq!(ttl(&fake), 0);
    assert!(!cache.touch("b", None).await.unwrap().is_written());
}

#[tokio::test]
async fn what_no_node_would_take_is_not_sent() {
    let fake = FakeCluster::start(1).await;
    let (_client, cache) = cache(&fake).await;
    let year = Duration::from_secs(366 * 24 * 3_600);
    let errors = [
        (cache.get("").await.unwrap_err(), "0 bytes"),
        (cache.get([7; 1_025]).await.unwrap_err(), "1025 bytes"),
        (
            cache.put("a", vec![7; (16 << 20) + 1]).await.unwrap_err(),
            "16777217 bytes",
        ),
        (cache.put("a", "").ttl(year).await.unwrap_err(), "a year"),
        (cache.touch("a", Duration::ZERO).await.unwrap_err(), "1 ms"),
    ];
    for (error, words) in errors {
        assert!(matches!(error, CacheError::Invalid { .. }), "{error}");
        assert!(error.to_string().contains(words), "{error}");
    }
    assert!(fake.state().caches.executes.is_empty());
}

#[tokio::test]
async fn each_write_takes_effect_once_whatever_gets_lost() {
    let fake = FakeCluster::start(3).await;
    let (_client, cache) = cache(&fake).await;
    fake.state().caches.faults.extend([
        Fault::LoseAnswer,
        Fault::LoseRequest,
        Fault::Refuse(Code::Unavailable, "NO_LEADER"),
        Fault::Refuse(Code::Unknown, "UNKNOWN_OUTCOME"),
        Fault::LoseAnswer,
        Fault::Refuse(Code::Unavailable, "SHUTTING_DOWN"),
    ]);
    let mut adding = JoinSet::new();
    for _ in 0..200 {
        let cache = cache.clone();
        adding.spawn(async move { cache.increment("sum", 1).await.unwrap() });
    }
    let mut sums = soon(adding.join_all()).await;
    sums.sort_unstable();
    assert_eq!(sums, (1..=200).collect::<Vec<_>>());
    let state = fake.state();
    assert!(state.caches.faults.is_empty());
    assert!(state.caches.executes.len() < 100, "they go together");
}

#[tokio::test]
async fn a_repeat_of_which_nothing_is_known_is_told() {
    let fake = FakeCluster::start(1).await;
    let (_client, cache) = cache(&fake).await;
    {
        let mut state = fake.state();
        state.caches.faults.push_back(Fault::LoseAnswer);
    }
    let writing = tokio::spawn({
        let cache = cache.clone();
        async move { cache.put("a", "1").await }
    });
    fake.until("it is written", |state| {
        state.caches.by_name["n"].writes == 1
    })
    .await;
    fake.state().caches.forget_answers = true;
    let told = soon(writing).await.unwrap();
    assert!(
        matches!(told, Err(CacheError::UnknownOutcome { .. })),
        "{told:?}"
    );
}

#[tokio::test]
async fn a_client_stays_with_its_node_until_that_fails() {
    let fake = FakeCluster::start(3).await;
    let (_client, cache) = cache(&fake).await;
    let nodes = |fake: &FakeCluster| {
        let executes = std::mem::take(&mut fake.state().caches.executes);
        let mut nodes: Vec<u64> = executes.iter().map(|(node, _)| *node).collect();
        nodes.dedup();
        nodes
    };
    for _ in 0..50 {
        cache.get("a").await.unwrap();
    }
    let first = nodes(&fake);
    assert_eq!(first.len(), 1);
    fake.down(first[0], true);
    soon(cache.put("a", "1")).await.unwrap();
    fake.down(first[0], false);
    for _ in 0..50 {
        cache.get("a").await.unwrap();
    }
    let second = nodes(&fake);
    assert_eq!(second.len(), 1);
    assert_ne!(first, second);
}

#[tokio::test]
async fn many_keys_are_read_written_and_scanned() {
    let fake = FakeCluster::start(1).await;
    let (_client, cache) = cache(&fake).await;
    let entries = (0..300).map(|n| (format!("k/{n:03}"), n.to_string()));
    cache.put_many(entries).await.unwrap();
    cache.put("other", "").await.unwrap();
    let got = cache.get_many(["k/007", "none", "k/299"]).await.unwrap();
    let got: Vec<_> = got.iter().map(|e| e.as_ref().map(|e| &*e.value)).collect();
    assert_eq!(got, [Some(&b"7"[..]), None, Some(&b"299"[..])]);
    let first = cache.scan("k/", 200, "").await.unwrap();
    assert_eq!(first.items.len(), 200);
    assert_eq!(first.items[7].value.as_deref(), Some(&b"7"[..]));
    let token = first.next_page_token.unwrap();
    let second = cache.keys("k/", 200, &token).await.unwrap();
    assert_eq!((second.items.len(), second.next_page_token), (100, None));
    let last = &second.items[99];
    assert_eq!((&*last.key, last.value_bytes), (&b"k/299"[..], 3));
    assert_eq!(last.value, None);
    let info = cache.inspect("other").await.unwrap();
    assert_eq!((info.value_bytes, info.lines.len()), (Some(0), 1));
}

#[tokio::test]
async fn only_the_last_value_of_a_key_that_is_named_twice_is_written() {
    let fake = FakeCluster::start(1).await;
    let (_client, cache) = cache(&fake).await;
    let entries = [("a", "first"), ("b", "only"), ("a", "last")];
    cache.put_many(entries).await.unwrap();
    assert_eq!(cache.get("a").await.unwrap().unwrap().value, "last");
    assert_eq!(fake.state().caches.by_name["n"].writes, 2);
}

#[tokio::test]
async fn namespaces_are_created_changed_and_deleted() {
    let fake = FakeCluster::start(1).await;
    let (client, cache) = cache(&fake).await;
    let namespaces = client.namespaces();
    let other = NamespaceSettings {
        write_policy: WritePolicy::Through,
        ..NamespaceSettings::default()
    };
    let exists = namespaces.create("n", &other).await.unwrap_err();
    assert!(
        matches!(&exists, RequestError::Refused(error) if error.reason == Reason::NamespaceExists),
        "{exists}"
    );
    let changed = namespaces
        .change("n", |settings| settings.write_policy = WritePolicy::Through)
        .await
        .unwrap();
    assert_eq!((changed.settings, changed.revision), (other, 2));
    cache.put("key", "value").await.unwrap();
    let info = namespaces.get("n").await.unwrap();
    assert_eq!((info.keys, info.bytes), (1, 8));
    assert_eq!(namespaces.list(10, "").await.unwrap().items.len(), 1);
    namespaces.delete("n").await.unwrap();
    let refused = cache.get("key").await;
    assert_eq!(reason(refused), Some(Reason::NamespaceNotFound));
}

#[tokio::test]
async fn typed_values_are_json_and_others_are_refused() {
    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Cart {
        items: u32,
    }
    let fake = FakeCluster::start(1).await;
    let (_client, cache) = cache(&fake).await;
    let (carts, value) = (cache.typed::<Cart>(), Cart { items: 2 });
    let version = carts.put("a", &value).unwrap().await.unwrap().version();
    let stored = cache.get("a").await.unwrap().unwrap();
    assert_eq!(stored.value, r#"{"items":2}"#);
    let found = carts.get_many(["a", "b"]).await.unwrap();
    assert_eq!(found, [Some(TypedEntry { value, version }), None]);
    let other = cache.put("a", "7").await.unwrap().version();
    let error = carts.get("a").await.unwrap_err();
    assert!(matches!(error, TypedReadError::Decode { version, .. } if version == other));
}
