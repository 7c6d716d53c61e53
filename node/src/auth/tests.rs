//! What callers may do, without a node.

use futures::{FutureExt as _, StreamExt as _, stream};
use lockstep_model::rule::What;
use lockstep_proto::{cluster::v1 as cluster, lock::v1 as lock, queue::v1 as queue};

use super::{rights::Rights, tokens::Tokens, *};
use crate::{
    error::reason::Reason,
    process::config::CallerLimits,
    service::{
        admin::entry::Admin,
        locks::entry::Locks,
        operation::{Operation, Payload},
        queues::entry::Queues,
    },
};

fn rules(rights: &str, tokens: &str) -> Rules {
    let (rights, tokens) = (rights.to_owned(), tokens.to_owned());
    let mut rules = Rules::new(Files { rights, tokens }).unwrap();
    rules.accounts = Some(Accounts::default());
    rules
}

fn proven(name: &str, proof: Proof, rules: Rules, config: AuthConfig) -> Caller {
    let config = AuthConfig {
        audit_file: config.audit_file.clone().or(Some("/dev/null".into())),
        ..config
    };
    let gate = Arc::new(Gate::new(&config, rules).unwrap());
    let identity = Identity {
        name: name.into(),
        groups: Arc::default(),
        proof,
        until: rules::NEVER,
    };
    let remote = Remote::of(&http::Extensions::new());
    Caller::new(Some(Known::new(&gate, identity, None)), &remote)
}

fn caller(name: &str, rights: &str) -> Caller {
    proven(
        name,
        Proof::Certificate,
        rules(rights, ""),
        AuthConfig::default(),
    )
}

/// A caller without rights, and with these limits.
pub(crate) fn limited(limits: CallerLimits) -> Caller {
    let config = AuthConfig {
        limits,
        ..AuthConfig::default()
    };
    proven("greedy", Proof::Certificate, rules("", ""), config)
}

fn begin<S, M: Payload, In, Out, E>(
    caller: &Caller,
    operation: &Operation<S, M, In, Out, E>,
    request: &M,
) -> Result<Call, Fault> {
    Call::begin(caller, &operation.declaration, operation.scope, request)
}

#[test]
fn the_result_of_a_body_that_has_skipped_its_checks_is_withheld() {
    let anybody = Caller::new(None, &Remote::of(&http::Extensions::new()));
    let release = lock::ReleaseRequest::default();
    let mut call = begin(&anybody, Locks::Release, &release).unwrap();
    assert!(call.finish(Ok::<_, Fault>(())).is_err());
    let _asked = call.access();
    assert!(call.finish(Ok::<_, Fault>(())).is_ok());
}

#[tokio::test]
async fn a_stream_ends_with_the_right_to_it() {
    use lock::watch_request::Target;
    const HELD: &str = "orders lock read orders/*";
    let watch = lock::WatchRequest {
        target: Some(Target::Prefix("orders/".to_owned())),
        ..lock::WatchRequest::default()
    };
    let token = Proof::Token(lockstep_model::accounts::TokenHash([7; 32]));
    let hash = format!("orders {}", "07".repeat(32));
    for (new_rights, new_tokens) in [("orders lock read others/*", &*hash), (HELD, "")] {
        let caller = proven("orders", token, rules(HELD, &hash), AuthConfig::default());
        let current = caller.known().unwrap().gate.rules.clone();
        let call = begin(&caller, Locks::Watch, &watch).unwrap();
        let mut heard = call.authorize(Responses::new(stream::iter(0..9).map(Ok)));
        assert_eq!(heard.next().await.unwrap().unwrap(), 0);
        current.send_replace(rules(&format!("{HELD}\nothers * read *"), &hash));
        assert_eq!(heard.next().await.unwrap().unwrap(), 1);
        current.send_replace(rules(new_rights, new_tokens));
        let last = heard.next().await.unwrap().unwrap_err();
        assert_eq!(last.code(), tonic::Code::Unavailable);
        assert!(heard.next().await.is_none());
    }
}

#[tokio::test]
async fn what_waits_ends_with_its_right_although_nothing_else_happens() {
    const HELD: &str = "app * use a";
    let app = caller("app", HELD);
    let current = app.known().unwrap().gate.rules.clone();
    let receive = queue::ReceiveRequest {
        queue: "a".to_owned(),
        ..queue::ReceiveRequest::default()
    };
    let call = begin(&app, Queues::Receive, &receive).unwrap();
    let mut waiting = Box::pin(call.run::<()>(Box::pin(std::future::pending())));
    let consume = begin(&app, Queues::Consume, &queue::ConsumeRequest::default());
    let idle = Responses::<()>::new(stream::pending());
    let mut heard = consume.unwrap().authorize(idle);
    current.send_replace(rules(&format!("{HELD}\nothers * read *"), ""));
    assert!((&mut waiting).now_or_never().is_none());
    assert!(heard.next().now_or_never().is_none());
    let heard = tokio::spawn(async move { heard.next().await });
    tokio::task::yield_now().await;
    current.send_replace(rules("app * read a", ""));
    assert_eq!(
        waiting.await.unwrap_err().code,
        tonic::Code::PermissionDenied
    );
    let last = heard.await.unwrap().unwrap().unwrap_err();
    assert_eq!(last.code(), tonic::Code::Unavailable);
}

#[tokio::test]
async fn a_restore_ends_with_its_right() {
    const HELD: &str = "ops cluster admin *";
    let ops = caller("ops", HELD);
    let current = ops.known().unwrap().gate.rules.clone();
    let call = begin(&ops, Admin::Restore, &cluster::RestoreRequest::default()).unwrap();
    let mut restoring = Box::pin(call.run_stream::<()>(Box::pin(std::future::pending())));
    current.send_replace(rules(&format!("{HELD}\nothers * read *"), ""));
    assert!((&mut restoring).now_or_never().is_none());
    current.send_replace(rules("ops cluster read *", ""));
    let ended = restoring.await.unwrap_err();
    assert_eq!(ended.code(), tonic::Code::Unavailable);
}

#[tokio::test]
async fn a_right_lapses_when_its_token_expires() {
    let rules = rules("app * use a", "");
    let gate = Arc::new(Gate::new(&AuthConfig::default(), rules).unwrap());
    let identity = Identity {
        name: "app".into(),
        groups: Arc::default(),
        proof: Proof::Oidc,
        until: crate::process::clock::now().plus(lockstep_model::Millis(100)),
    };
    let remote = Remote::of(&http::Extensions::new());
    let app = Caller::new(Some(Known::new(&gate, identity, None)), &remote);
    let mut right = Right::to_use(&app.access(Service::Queue, "Receive"), ["a"]);
    assert_eq!(right.lapsed().await.reason, Reason::Reauthenticate);
}

#[test]
fn a_caller_that_outlives_its_token_may_do_nothing() {
    const HELD: &str = "app cache use *";
    let token = Proof::Token(lockstep_model::accounts::TokenHash([7; 32]));
    let tokens = format!("app {}", "07".repeat(32));
    let caller = proven("app", token, rules(HELD, &tokens), AuthConfig::default());
    let access = caller.access(Service::Cache, "SET");
    assert_eq!(access.may(Verb::Use, ["redis-0"]), Ok(()));
    let gate = &caller.known().unwrap().gate;
    gate.rules.send_replace(rules(HELD, ""));
    let refused = access.may(Verb::Use, ["redis-0"]).unwrap_err();
    assert_eq!(refused.reason, Reason::Reauthenticate);
}

#[tokio::test]
async fn administration_is_audited_also_if_its_caller_goes_away() {
    let dir = tempfile::tempdir().unwrap();
    let config = AuthConfig {
        audit_file: Some(dir.path().join("audit")),
        ..AuthConfig::default()
    };
    let admin = proven(
        "ops",
        Proof::Certificate,
        rules("ops * admin *", ""),
        config,
    );
    let purge = queue::PurgeRequest::default();
    let mut call = begin(&admin, Queues::Purge, &purge).unwrap();
    call.finish(Ok::<_, Fault>(())).unwrap();
    drop(begin(&admin, Queues::Purge, &purge).unwrap());
    let lines = loop {
        admin.known().unwrap().gate.audit.flush().await;
        let lines = std::fs::read_to_string(dir.path().join("audit")).unwrap();
        if lines.ends_with('\n') && lines.lines().count() > 1 {
            break lines;
        }
    };
    let outcome = |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["outcome"].take();
    let outcomes: Vec<_> = lines.lines().map(outcome).collect();
    assert_eq!(outcomes, ["Ok", "Unknown"]);
}

#[test]
fn every_name_in_a_message_must_be_allowed() {
    let of = |names: &[&str]| {
        let spec = |name: &&str| lock::LockSpec {
            name: (*name).to_owned(),
            ..lock::LockSpec::default()
        };
        lock::AcquireRequest {
            session_id: 7,
            operation: Some(lock::AcquireOperation {
                locks: names.iter().map(spec).collect(),
                ..lock::AcquireOperation::default()
            }),
            ..lock::AcquireRequest::default()
        }
    };
    let caller = caller("orders", "orders lock use orders/*\norders lock use one\n");
    let passes = |names: &[&str]| begin(&caller, Locks::Acquire, &of(names)).is_ok();
    for names in [&["orders/1", "orders/2", "one"][..], &["orders/"]] {
        assert!(passes(names), "{names:?}");
    }
    for names in [
        &["orders/1", "others/1"][..],
        &["others/1", "orders/1"],
        &["orders"],
        &["one more"],
        &["one\0"],
        &[],
    ] {
        assert!(!passes(names), "{names:?}");
    }
}

#[test]
fn a_listing_needs_all_that_it_shows() {
    let of = |prefix: &str| lock::ListLocksRequest {
        prefix: prefix.to_owned(),
        ..lock::ListLocksRequest::default()
    };
    let caller = caller(
        "orders",
        "orders lock read orders/*\norders lock read one\n",
    );
    assert!(begin(&caller, Locks::ListLocks, &of("orders/4")).is_ok());
    for prefix in ["", "orders", "one"] {
        let begun = begin(&caller, Locks::ListLocks, &of(prefix));
        assert!(begun.is_err(), "{prefix:?}");
    }
}

#[test]
fn where_messages_go_that_are_given_up_counts_too() {
    let of = |dead_letter: &str| queue::CreateQueueRequest {
        name: "mine".to_owned(),
        settings: Some(queue::QueueSettings {
            dead_letter_queue: dead_letter.to_owned(),
            ..queue::QueueSettings::default()
        }),
        ..queue::CreateQueueRequest::default()
    };
    let caller = caller("me", "me queue admin mine*");
    for (dead_letter, allowed) in [("", true), ("mine-too", true), ("yours", false)] {
        let begun = begin(&caller, Queues::CreateQueue, &of(dead_letter));
        assert_eq!(begun.is_ok(), allowed, "{dead_letter:?}");
    }
}

#[test]
fn rules_allow_and_nothing_else_does() {
    let rights = "
        # who  service verb names
        ops     *       admin *   # the on-call team
        app     lock    use   a b/*
        *       cache   read  flags
        team-*  lock    use   x
        app     lock    use   x, y
    ";
    let rules = rules(rights, "");
    let name = |name: &'static str| What::Name(name.as_bytes());
    for (who, service, verb, what, allowed) in [
        ("ops", Service::Cluster, Verb::Admin, What::All, true),
        ("app", Service::Lock, Verb::Use, name("a b/c"), true),
        ("app", Service::Lock, Verb::Read, name("a b/c"), true),
        ("app", Service::Lock, Verb::Admin, name("a b/c"), false),
        ("app", Service::Queue, Verb::Use, name("a b/c"), false),
        ("app", Service::Lock, Verb::Use, What::All, false),
        ("app", Service::Lock, Verb::Use, What::Something, true),
        ("app", Service::Cluster, Verb::Read, What::Something, false),
        ("app", Service::Cache, Verb::Read, name("flags"), true),
        ("team-a", Service::Lock, Verb::Use, name("x"), false),
        ("app", Service::Lock, Verb::Use, name("x"), false),
        ("app", Service::Lock, Verb::Use, name("x, y"), true),
        ("new", Service::Cache, Verb::Read, name("flags"), true),
        ("new", Service::Cache, Verb::Read, name("flags2"), false),
        ("new", Service::Cache, Verb::Use, name("flags"), false),
    ] {
        let found = rules
            .of([who].into_iter())
            .any(|rule| rule.allows(service, verb, &what));
        assert_eq!(found, allowed, "{who} {service:?} {verb:?} {what:?}");
    }
}

#[test]
fn what_is_no_rule_is_told_by_its_line() {
    for (text, words) in [
        ("a lock use", "names nothing"),
        ("a lock see x", "the verb"),
        ("\n\na door use x", "line 3: the service"),
    ] {
        let error = text.parse::<Rights>().unwrap_err().to_string();
        assert!(error.contains(words), "{text:?}: {error}");
    }
}

#[test]
fn a_token_is_known_by_its_hash_and_its_name() {
    // Of "a.b.0123".
    let hash = ring::digest::digest(&ring::digest::SHA256, b"a.b.0123");
    let hash = hex::encode(hash);
    let old = "00".repeat(32);
    let tokens: Tokens = format!("a.b {old}\na.b {hash} # the laptop\n")
        .parse()
        .unwrap();
    assert!(tokens.has("a.b", &tokens::hash("a.b.0123")));
    for token in [
        "", "a.b", "a.b.", "a.b.0124", "a.0123", "c.0123", "A.b.0123",
    ] {
        assert!(!tokens.has("a.b", &tokens::hash(token)), "{token:?}");
    }
    for line in ["a", "a 12", "a b c", &format!("a {}", "é".repeat(32))] {
        assert!(line.parse::<Tokens>().is_err(), "{line:?}");
    }
}

/// The audit log would not show it.
#[test]
fn an_act_of_administration_cannot_be_padded() {
    let admin = caller("admin", "admin * admin *");
    let create = |manager: usize| queue::CreateQueueRequest {
        name: "orders".to_owned(),
        manager: " ".repeat(manager),
        settings: None,
    };
    assert!(begin(&admin, Queues::CreateQueue, &create(10)).is_ok());
    let padded = create(redaction::MAX_SHOWN_BYTES);
    assert!(begin(&admin, Queues::CreateQueue, &padded).is_err());
}

#[test]
fn a_caller_with_too_many_waiting_calls_can_still_release() {
    let greedy = caller("greedy", "greedy lock use *");
    let (acquire, release) = (&Locks::Acquire.declaration, &Locks::Release.declaration);
    // The limit is 0 here, and one call always fits.
    let waiting = greedy.admit(acquire).unwrap();
    assert!(greedy.admit(acquire).is_err());
    assert!(greedy.admit(release).is_ok());
    drop(waiting);
    assert!(greedy.admit(acquire).is_ok());
}

#[test]
fn an_optional_stream_is_limited_and_leaves_room_for_its_lane() {
    let app = caller("app", "app lock use *");
    let sessions = &Locks::Sessions.declaration;
    // The limit is 0 here, and one stream always fits.
    let _batching = app.admit_optional(sessions).unwrap();
    assert!(app.admit_optional(sessions).is_err());
    let _lane = app.stream().unwrap();
    assert!(app.admit(sessions).is_err());
}

/// A node with these files, and without users of the cluster.
fn authorizer(rights: &str, tokens: &str) -> Authorizer {
    let config = AuthConfig {
        audit_file: Some("/dev/null".into()),
        ..AuthConfig::default()
    };
    Authorizer {
        gate: Some(Arc::new(Gate::new(&config, rules(rights, tokens)).unwrap())),
        allowed_hosts: AllowedHosts::default(),
    }
}

#[tokio::test]
async fn only_a_right_that_was_known_and_is_surely_gone_is_lost() {
    const KEPT: &str = "* lock use all\noidc-group:b lock use shared\n";
    let before = format!("{KEPT}app lock use a\noidc-group:a lock use *");
    let node = authorizer(&before, &format!("app {}", "07".repeat(32)));
    let current = &node.gate.as_ref().unwrap().rules;
    assert!(node.losses().await.is_none());
    current.send_replace(rules(KEPT, ""));
    let losses = node.losses().await.unwrap();
    for (user, name, is_lost) in [
        ("app", "a", true),
        ("app", "all", true),
        ("certified", "all", false),
        ("known elsewhere", "a", false),
        ("oidc:ann", "a", true),
        ("oidc:ann", "shared", false),
    ] {
        let found = losses.has_lost(user, Service::Lock, name);
        assert_eq!(found, is_lost, "{user} {name}");
    }
    drop(losses);
    node.losses().await.unwrap().settle();
    assert!(node.losses().await.is_none());
}

#[tokio::test]
async fn a_maker_keeps_the_groups_that_give_it_the_rights() {
    const QUEUE: &str = "oidc-group:q queue use queue\n";
    let node = authorizer(&format!("{QUEUE}oidc-group:t queue use topic"), "");
    let gate = node.gate.as_ref().unwrap();
    let groups = ["other", "t", "q"].map(|group| format!("oidc-group:{group}"));
    let identity = Identity {
        name: "oidc:ann".into(),
        groups: groups.into(),
        proof: Proof::Oidc,
        until: rules::NEVER,
    };
    let remote = Remote::of(&http::Extensions::new());
    let ann = Caller::new(Some(Known::new(gate, identity, None)), &remote);
    let (access, names) = (ann.access(Service::Queue, "Subscribe"), ["topic", "queue"]);
    let maker = access
        .maker(Service::Queue, &names.map(|name| (Verb::Use, name)))
        .unwrap();
    assert_eq!(maker.groups, ["oidc-group:q", "oidc-group:t"]);
    let allowed = || names.map(|name| node.allows_maker(&maker, Service::Queue, Verb::Use, name));
    assert_eq!(allowed(), [true, true]);
    gate.rules.send_replace(rules(QUEUE, ""));
    assert_eq!(allowed(), [false, true]);
}

#[tokio::test]
async fn a_stream_stands_still_without_a_lease_and_is_then_judged_anew() {
    let table = |revision, rule: &str| {
        let user = lockstep_model::accounts::User {
            rules: vec![rule.parse().unwrap()],
            ..Default::default()
        };
        let name = lockstep_model::name::Name::new("app").unwrap();
        Accounts {
            revision,
            users: [(name, user)].into(),
            ..Accounts::default()
        }
    };
    let consume = queue::ConsumeRequest::default();
    for (rule, goes_on) in [("queue use *", true), ("lock use *", false)] {
        let app = caller("app", "");
        let node = Authorizer {
            gate: Some(Arc::clone(&app.known().unwrap().gate)),
            allowed_hosts: AllowedHosts::default(),
        };
        // The call begins while the files allow it, and goes on by a table whose answer was too long on its way.
        let current = &app.known().unwrap().gate.rules;
        current.send_replace(rules("app queue use *", ""));
        let call = begin(&app, Queues::Consume, &consume).unwrap();
        current.send_replace(rules("", ""));
        let long_ago = BootTime::now() - Duration::from_secs(6);
        node.adopt(table(1, "queue use *"), long_ago);
        let refused = begin(&app, Queues::Consume, &consume).err().unwrap();
        assert_eq!(refused.reason, Reason::RightsNotReady);
        assert_eq!(app.check_lease(Urgency::Vital), Ok(()));
        let mut heard = call.authorize(Responses::new(stream::iter([Ok(7)])));
        assert!(heard.next().now_or_never().is_none());
        assert!(node.left_to_older_tables().is_zero());
        node.adopt(table(2, rule), BootTime::now());
        assert_eq!(heard.next().await.unwrap().is_ok(), goes_on);
        assert_eq!(node.left_to_older_tables().is_zero(), goes_on);
    }
}
