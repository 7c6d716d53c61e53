//! What the authorizer lets in, without a node.

use lockstep_proto::{lock::v1 as lock, queue::v1 as queue};
use prost::Message as _;
use prost_types::{FileDescriptorSet, MethodDescriptorProto};

use super::{
    admitted::admit,
    gate::{Identity, Proof},
    rights::Rights,
    tokens::Tokens,
    *,
};

fn rules(rights: &str, tokens: &str) -> Rules {
    let (rights, tokens) = (rights.to_owned(), tokens.to_owned());
    let mut rules = Rules::new(Files { rights, tokens }).unwrap();
    rules.accounts = Some(Accounts::default());
    rules
}

fn proven(name: &str, proof: Proof, rules: Rules) -> Caller {
    let config = AuthConfig {
        audit_file: Some("/dev/null".into()),
        ..AuthConfig::default()
    };
    let gate = Arc::new(Gate::new(&config, rules).unwrap());
    let identity = Identity {
        name: name.into(),
        proof,
        until: rules::NEVER,
    };
    Caller::new(
        &gate,
        identity,
        audit::Call {
            method: "Test",
            from: None,
        },
    )
}

fn caller(name: &str, rights: &str) -> Caller {
    proven(name, Proof::Certificate, rules(rights, ""))
}

/// A call with one message, byte by byte: as slowly as it can come.
fn call(message: &impl prost::Message) -> http::Request<Body> {
    let bytes = message.encode_to_vec();
    let mut framed = vec![0];
    framed.extend(u32::try_from(bytes.len()).unwrap().to_be_bytes());
    framed.extend(bytes);
    http::Request::new(Body::new(Parts::of(framed.iter().map(|byte| vec![*byte]))))
}

/// The next part of a body; none after the last.
async fn next(body: &mut Body) -> Option<Result<http_body::Frame<bytes::Bytes>, tonic::Status>> {
    let mut body = std::pin::Pin::new(body);
    std::future::poll_fn(|cx| http_body::Body::poll_frame(body.as_mut(), cx)).await
}

/// What is left of a call's body when its handler reads it.
async fn passes(
    caller: &Caller,
    path: &str,
    message: &impl prost::Message,
) -> Result<usize, Fault> {
    let rpcs = Rpcs::declared().unwrap();
    let (request, _) = admit(caller.clone(), rpcs.get(path).unwrap(), call(message)).await?;
    let mut body = request.into_body();
    let mut read = 0;
    while let Some(frame) = next(&mut body).await {
        match frame {
            Ok(frame) => read += frame.into_data().unwrap().len(),
            Err(status) => return Err(Fault::permission_denied(status.message())),
        }
    }
    assert_eq!(
        read,
        message.encoded_len() + 5,
        "a message is handed on whole"
    );
    Ok(read)
}

struct Parts(std::collections::VecDeque<Result<http_body::Frame<bytes::Bytes>, tonic::Status>>);

impl Parts {
    fn of(parts: impl Iterator<Item = Vec<u8>>) -> Self {
        let parts = parts.map(|part| Ok(http_body::Frame::data(part.into())));
        Self(parts.collect())
    }
}

impl http_body::Body for Parts {
    type Data = bytes::Bytes;
    type Error = tonic::Status;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<http_body::Frame<bytes::Bytes>, tonic::Status>>> {
        std::task::Poll::Ready(self.0.pop_front())
    }
}

#[test]
fn every_method_is_declared_and_a_new_one_is_noticed() {
    let mut files = FileDescriptorSet::decode(lockstep_proto::FILE_DESCRIPTOR_SET).unwrap();
    let rpcs = Rpcs::declared().unwrap_or_else(|missing| panic!("{missing}"));
    assert!(rpcs.iter().count() > 50);
    let mut services = files.file.iter_mut().flat_map(|file| &mut file.service);
    let locks = services.find(|one| one.name() == "LockService").unwrap();
    locks.method.push(MethodDescriptorProto {
        name: Some("Steal".to_owned()),
        ..locks.method[0].clone()
    });
    let files = prost_reflect::DescriptorPool::from_file_descriptor_set(files).unwrap();
    let missing = Rpcs::of(&files).unwrap_err().to_string();
    assert!(missing.contains("LockService/Steal"), "{missing}");
}

/// Their handlers have to ask whose it is: a session's id is in listings.
#[tokio::test]
async fn whoever_acts_for_a_session_must_show_that_it_is_his() {
    let rpcs = Rpcs::declared().unwrap();
    let asked = rpcs.iter().filter(|(_, rpc)| rpc.is_checked_by_handler());
    let asked: std::collections::BTreeSet<_> = asked.map(|(path, _)| path).collect();
    for method in [
        "KeepAlive",
        "CloseSession",
        "Session",
        "Acquire",
        "Abandon",
        "Release",
        "Renew",
        "Upgrade",
        "Downgrade",
        "Proclaim",
    ] {
        let path = asked
            .iter()
            .find(|path| path.ends_with(&format!("/{method}")))
            .expect(method);
        let message = lockstep_proto::session::v1::KeepAliveRequest {
            session_id: 7,
            session_secret: Vec::new(),
        };
        let rpc = rpcs.get(path).unwrap();
        let (request, admitted) = admit(Caller::Anybody, rpc, call(&message)).await.unwrap();
        assert!(admitted.was_checked().is_err(), "{path}");
        Access::of(&tonic::Request::from_http(request)).unwrap();
        assert!(admitted.was_checked().is_ok(), "{path}");
    }
}

#[tokio::test]
async fn a_stream_ends_with_the_right_to_it() {
    use lock::watch_request::Target;
    const HELD: &str = "orders lock read orders/*";
    let rpcs = Rpcs::declared().unwrap();
    let rpc = rpcs.get("lockstep.lock.v1.LockService/Watch").unwrap();
    let watch = lock::WatchRequest {
        target: Some(Target::Prefix("orders/".to_owned())),
        ..lock::WatchRequest::default()
    };
    let token = lockstep_model::accounts::TokenHash([7; 32]);
    let hash = format!("orders {}", "07".repeat(32));
    for (new_rights, new_tokens) in [("orders lock read others/*", &*hash), (HELD, "")] {
        let caller = proven("orders", Proof::Token(token), rules(HELD, &hash));
        let current = caller.known().unwrap().gate.rules.clone();
        let (request, admitted) = admit(caller, rpc, call(&watch)).await.unwrap();
        let mut asked = request.into_body();
        while let Some(frame) = next(&mut asked).await {
            frame.unwrap();
        }
        let news = Parts::of((0..9).map(|part| vec![part]));
        let answer = admitted.watch_over(http::Response::new(Body::new(news)));
        let mut heard = answer.into_body();
        assert!(next(&mut heard).await.unwrap().unwrap().is_data());
        current.send_replace(rules(&format!("{HELD}\nothers * read *"), &hash));
        assert!(next(&mut heard).await.unwrap().unwrap().is_data());
        current.send_replace(rules(new_rights, new_tokens));
        let last = next(&mut heard).await.unwrap().unwrap();
        let status = tonic::Status::from_header_map(last.trailers_ref().unwrap()).unwrap();
        assert_ne!(status.code(), tonic::Code::Ok);
        assert!(next(&mut heard).await.is_none());
    }
}

/// Else gRPC's own libraries tell of a broken stream, and not of the refusal.
#[tokio::test]
async fn a_refusal_before_a_stream_begins_ends_with_its_head() {
    let rpcs = Rpcs::declared().unwrap();
    let rpc = rpcs.get("lockstep.lock.v1.LockService/Watch").unwrap();
    let caller = caller("orders", "orders lock read *");
    let (_, admitted) = admit(caller, rpc, call(&lock::WatchRequest::default()))
        .await
        .unwrap();
    let refusal = tonic::Status::unavailable("not ready").into_http();
    let answer = admitted.watch_over(refusal);
    assert!(http_body::Body::is_end_stream(answer.body()));
}

#[tokio::test]
async fn every_name_in_a_message_must_be_allowed() {
    const ACQUIRE: &str = "lockstep.lock.v1.LockService/Acquire";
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
    for names in [&["orders/1", "orders/2", "one"][..], &["orders/"]] {
        assert!(
            passes(&caller, ACQUIRE, &of(names)).await.is_ok(),
            "{names:?}"
        );
    }
    for names in [
        &["orders/1", "others/1"][..],
        &["others/1", "orders/1"],
        &["orders"],
        &["one more"],
        &["one\0"],
        &[],
    ] {
        assert!(
            passes(&caller, ACQUIRE, &of(names)).await.is_err(),
            "{names:?}"
        );
    }
}

#[tokio::test]
async fn a_listing_needs_all_that_it_shows() {
    const LIST: &str = "lockstep.lock.v1.LockService/ListLocks";
    let of = |prefix: &str| lock::ListLocksRequest {
        prefix: prefix.to_owned(),
        ..lock::ListLocksRequest::default()
    };
    let caller = caller(
        "orders",
        "orders lock read orders/*\norders lock read one\n",
    );
    assert!(passes(&caller, LIST, &of("orders/4")).await.is_ok());
    for prefix in ["", "orders", "one"] {
        assert!(
            passes(&caller, LIST, &of(prefix)).await.is_err(),
            "{prefix:?}"
        );
    }
}

#[tokio::test]
async fn where_messages_go_that_are_given_up_counts_too() {
    const CREATE: &str = "lockstep.queue.v1.QueueService/CreateQueue";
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
        let passed = passes(&caller, CREATE, &of(dead_letter)).await;
        assert_eq!(passed.is_ok(), allowed, "{dead_letter:?}");
    }
}

#[test]
fn rules_allow_and_nothing_else_does() {
    let rights: Rights = "
        # who  service verb names
        ops     *       admin *
        app     lock    use   a b/*
        *       cache   read  flags
    "
    .parse()
    .unwrap();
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
        ("new", Service::Cache, Verb::Read, name("flags"), true),
        ("new", Service::Cache, Verb::Read, name("flags2"), false),
        ("new", Service::Cache, Verb::Use, name("flags"), false),
    ] {
        let found = rights.of(who).any(|rule| rule.allows(service, verb, &what));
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
    let hash: String = hash
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let old = "00".repeat(32);
    let tokens: Tokens = format!("a.b {old}\na.b {hash}\n").parse().unwrap();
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
#[tokio::test]
async fn an_act_of_administration_cannot_be_padded() {
    let admin = caller("admin", "admin * admin *");
    let path = "lockstep.queue.v1.QueueService/CreateQueue";
    let create = |manager: usize| queue::CreateQueueRequest {
        name: "orders".to_owned(),
        manager: " ".repeat(manager),
        settings: None,
    };
    assert!(passes(&admin, path, &create(10)).await.is_ok());
    assert!(
        passes(&admin, path, &create(redaction::MAX_SHOWN_BYTES))
            .await
            .is_err()
    );
}

#[tokio::test]
async fn a_caller_with_too_many_waiting_calls_can_still_release() {
    let rpcs = Rpcs::declared().unwrap();
    let greedy = caller("greedy", "greedy lock use *");
    let begin = async |method: &str| {
        let rpc = rpcs.get(&format!("lockstep.lock.v1.LockService/{method}"));
        admit(greedy.clone(), rpc.unwrap(), call(&())).await
    };
    // The limit is 0 here, and one call always fits.
    let waiting = begin("Acquire").await.unwrap();
    assert!(begin("Acquire").await.is_err());
    assert!(begin("Release").await.is_ok());
    drop(waiting);
    assert!(begin("Acquire").await.is_ok());
}
