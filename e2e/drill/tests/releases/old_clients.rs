//! Clients of 7544b96 on today's nodes, beside today's clients.
//!
//! The old client here sends what that release's SDK sends: session calls in `LockService`, no secret, no API version,
//! and made-up owners such as `~0`.

use std::{collections::HashMap, fs, time::Duration};

use anyhow::{Context, bail, ensure};
use lockstep_client::{Client, ClientConfig, Mode, SessionId, SessionOptions};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use lockstep_proto::{
    lock::v1::{
        self as pb, LockMode, lock_service_client::LockServiceClient, operation_result,
        session_request::Request as Say, session_response::Response as Heard,
    },
    session::v1 as twin,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Request, Streaming, transport::Channel};

const LIMIT: Duration = Duration::from_secs(120);
const STEP: Duration = Duration::from_secs(30);
/// Longer than any test, so that nothing needs keep-alives and no lease runs out.
const TTL_MS: u64 = 600_000;

type Locks = LockServiceClient<Channel>;

fn one_node(name: &str) -> ClusterOptions {
    let mut options = ClusterOptions::new(name).with_shards(2);
    (options.nodes, options.founders) = (1, 1);
    options
}

fn open_request() -> pb::OpenSessionRequest {
    pb::OpenSessionRequest {
        ttl_ms: TTL_MS,
        labels: HashMap::from([("app".to_owned(), "old".to_owned())]),
        priority: 7,
    }
}

fn exclusive(name: &str, owner: &str, value: &str) -> pb::AcquireOperation {
    pb::AcquireOperation {
        locks: vec![pb::LockSpec {
            name: name.to_owned(),
            mode: LockMode::Exclusive.into(),
            ..pb::LockSpec::default()
        }],
        owner: owner.to_owned(),
        wait: None,
        value: value.into(),
    }
}

/// A session of the old SDK, with its stream to one node.
struct OldSession {
    id: u64,
    locks: Locks,
    requests: mpsc::UnboundedSender<pb::SessionRequest>,
    answers: Streaming<pb::SessionResponse>,
}

impl OldSession {
    async fn open(mut locks: Locks) -> anyhow::Result<Self> {
        let opened = locks.open_session(open_request()).await?.into_inner();
        Self::attach(locks, opened.session_id).await
    }

    async fn attach(mut locks: Locks, id: u64) -> anyhow::Result<Self> {
        let (requests, outgoing) = mpsc::unbounded_channel();
        let attach = pb::AttachStream {
            session_id: id,
            ..pb::AttachStream::default()
        };
        let request = Some(Say::Attach(attach));
        requests.send(pb::SessionRequest { request })?;
        let answers = locks.session(UnboundedReceiverStream::new(outgoing));
        let answers = answers.await?.into_inner();
        Ok(Self {
            id,
            locks,
            requests,
            answers,
        })
    }

    fn ask(&self, serial: u64, acquire: pb::AcquireOperation) -> anyhow::Result<()> {
        let request = Some(Say::Operation(pb::Operation {
            serial,
            operation: Some(pb::operation::Operation::Acquire(acquire)),
            ..pb::Operation::default()
        }));
        Ok(self.requests.send(pb::SessionRequest { request })?)
    }

    async fn grant(&mut self) -> anyhow::Result<pb::Grant> {
        loop {
            let answer = self.answers.message().await?.context("the stream ended")?;
            match answer.response {
                Some(Heard::Attached(_)) => {}
                Some(Heard::Result(pb::OperationResult {
                    result: Some(operation_result::Result::Granted(mut granted)),
                    ..
                })) => return granted.grants.pop().context("no grant"),
                other => bail!("not a grant: {other:?}"),
            }
        }
    }

    async fn close(mut self) -> anyhow::Result<()> {
        let close = pb::CloseSessionRequest {
            session_id: self.id,
        };
        self.locks.close_session(close).await?;
        Ok(())
    }
}

async fn connect(cluster: &Cluster) -> anyhow::Result<Client> {
    Ok(Client::connect(ClientConfig::new(cluster.endpoints())).await?)
}

async fn wait_for_waiter(client: &Client, name: &str) -> anyhow::Result<()> {
    let waits = || async {
        let lock = client.get_lock(name).await.map_err(|it| it.to_string())?;
        (lock.waiter_count == 1)
            .then_some(())
            .ok_or(format!("{lock:?}"))
    };
    Ok(until("a candidate waits", STEP, waits).await?)
}

async fn watch(
    locks: &mut Locks,
    name: &str,
    after: Vec<pb::Position>,
) -> anyhow::Result<Streaming<pb::WatchResponse>> {
    let target = Some(pb::watch_request::Target::Name(name.to_owned()));
    let request = pb::WatchRequest { target, after };
    Ok(locks.watch(request).await?.into_inner())
}

/// The next message of a watch that has changes.
async fn news(watch: &mut Streaming<pb::WatchResponse>) -> anyhow::Result<pb::WatchResponse> {
    loop {
        let message = watch.message().await?.context("the watch ended")?;
        if !message.changes.is_empty() {
            return Ok(message);
        }
    }
}

/// The mode and owner of a lock's only holder for a client without an API version: the same in all three ways to look.
async fn unversioned_view(mut locks: Locks, name: &str) -> anyhow::Result<(LockMode, String)> {
    let get = pb::GetLockRequest {
        name: name.to_owned(),
    };
    let lock = locks.get_lock(get).await?.into_inner().lock;
    let lock = lock.context("no lock")?;
    let list = pb::ListLocksRequest {
        prefix: name.to_owned(),
        ..pb::ListLocksRequest::default()
    };
    let listed = locks.list_locks(list).await?.into_inner().locks;
    let present = news(&mut watch(&mut locks, name, Vec::new()).await?).await?;
    let ([holder], [change]) = (lock.holders.as_slice(), present.changes.as_slice()) else {
        bail!("not one holder: {lock:?}, {present:?}");
    };
    ensure!(
        (change.mode, &change.owner) == (holder.mode, &holder.owner),
        "{change:?}"
    );
    ensure!(listed == [lock.clone()], "{listed:?}");
    Ok((holder.mode(), holder.owner.clone()))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_session_takes_locks_and_its_close_frees_them_at_once() -> anyhow::Result<()> {
    with_cluster(one_node("old-sessions"), LIMIT, async |cluster| {
        let mut locks = cluster.locks(0)?;
        let mut old = OldSession::open(locks.clone()).await?;
        let session_id = old.id;
        old.ask(1, exclusive("job", "~0", ""))?;
        let first = old.grant().await?;
        // In that release the empty owner was re-entrant.
        for holds in 1..=2 {
            let acquire = pb::AcquireRequest {
                session_id,
                operation: Some(exclusive("twice", "", "")),
                ..pb::AcquireRequest::default()
            };
            let grants = locks.acquire(acquire).await?.into_inner().grants;
            ensure!(grants.iter().map(|it| it.holds).eq([holds]), "{grants:?}");
        }
        let seen = unversioned_view(locks.clone(), "twice").await?;
        ensure!(seen == (LockMode::Exclusive, String::new()), "{seen:?}");

        let kept = locks.keep_alive(pb::KeepAliveRequest { session_id });
        ensure!(kept.await?.into_inner().ttl_ms == TTL_MS);
        let listed = locks.list_sessions(pb::ListSessionsRequest::default());
        let listed = listed.await?.into_inner().sessions;
        let facts = listed
            .iter()
            .map(|it| (it.session_id, it.priority, &it.labels));
        ensure!(
            facts.eq([(session_id, 7, &open_request().labels)]),
            "{listed:?}"
        );

        let client = connect(cluster).await?;
        let new = client.open_session(SessionOptions::default()).await?;
        ensure!(new.lock("job").try_().acquire().await.is_err());
        old.close().await?;
        let guard = new.lock("job").timeout(STEP).acquire().await?;
        ensure!(guard.token().0 > first.token);

        let labels = (0..16).map(|n| (n.to_string(), String::new())).collect();
        let crowded = pb::OpenSessionRequest {
            labels,
            ..open_request()
        };
        let refusal = locks
            .open_session(crowded)
            .await
            .err()
            .context("16 labels")?;
        ensure!(refusal.message().contains("at most 15"), "{refusal}");
        Ok(())
    })
    .await
}

/// A gRPC client of d300cc9 may leave the secret out, and still gets that release's rules.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_session_without_a_secret_is_not_taken_for_an_old_one() -> anyhow::Result<()> {
    with_cluster(one_node("old-not"), LIMIT, async |cluster| {
        let open = twin::OpenSessionRequest::default();
        let opened = cluster.sessions(0)?.open_session(open).await?.into_inner();
        let acquire = |owner| pb::AcquireRequest {
            session_id: opened.session_id,
            operation: Some(exclusive("job", owner, "a value")),
            ..pb::AcquireRequest::default()
        };
        let mut locks = cluster.locks(0)?;
        let refusal = locks
            .acquire(acquire("~0"))
            .await
            .err()
            .context("granted")?;
        ensure!(refusal.code() == Code::InvalidArgument, "{refusal}");
        locks.acquire(acquire("worker")).await?;
        let holders = connect(cluster).await?.get_lock("job").await?.holders;
        ensure!(
            holders.iter().map(|it| it.mode).eq([Some(Mode::Exclusive)]),
            "{holders:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn old_and_new_candidates_take_turns() -> anyhow::Result<()> {
    let options = ClusterOptions::new("old-candidates").with_shards(2);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        let mut first = OldSession::open(cluster.locks(0)?).await?;
        first.ask(1, exclusive("boss", "~0", "first"))?;
        let first_grant = first.grant().await?;
        ensure!(first_grant.mode() == LockMode::Exclusive, "{first_grant:?}");
        let seen = unversioned_view(cluster.locks(1)?, "boss").await?;
        ensure!(seen == (LockMode::Exclusive, "~0".to_owned()), "{seen:?}");
        let leader = client
            .observe("boss")?
            .next()
            .await?
            .context("nobody leads")?;
        ensure!((leader.session, &*leader.value) == (SessionId(first.id), &b"first"[..]));

        let new = client.open_session(SessionOptions::default()).await?;
        let handover = async {
            wait_for_waiter(&client, "boss").await?;
            first.close().await
        };
        let campaign = async { Ok(new.election("boss").campaign("second").await?) };
        let (second, ()) = tokio::try_join!(campaign, handover)?;
        // What observers of d300cc9 look for.
        let (mode, _) = unversioned_view(cluster.locks(1)?, "boss").await?;
        ensure!(mode == LockMode::Lead, "{mode:?}");

        let third = OldSession::open(cluster.locks(0)?).await?;
        third.ask(1, exclusive("boss", "named", "third"))?;
        wait_for_waiter(&client, "boss").await?;
        // Repeated at another node, the campaign must be the same command.
        let mut third = OldSession::attach(cluster.locks(2)?, third.id).await?;
        third.ask(1, exclusive("boss", "named", "third"))?;
        let second_token = second.token().0;
        second.resign().await?;
        let third_token = third.grant().await?.token;
        ensure!(first_grant.token < second_token && second_token < third_token);
        let seen = unversioned_view(cluster.locks(1)?, "boss").await?;
        ensure!(
            seen == (LockMode::Exclusive, "named".to_owned()),
            "{seen:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn with_elections_as_locks_old_observers_see_a_new_leader() -> anyhow::Result<()> {
    let options = one_node("old-observers").with_env("LOCKSTEP_ELECTIONS_AS_LOCKS", true);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        let session = client.open_session(SessionOptions::default()).await?;
        let leadership = session.election("boss").campaign("new").await?;
        let (mode, _) = unversioned_view(cluster.locks(0)?, "boss").await?;
        ensure!(mode == LockMode::Exclusive, "{mode:?}");
        let leader = client.observe("boss")?.next().await?.context("nobody leads")?;
        ensure!(leader.token == leadership.token());
        let through_gateway = format!(
            r#"curl -sf http://{}/lockstep.lock.v1.LockService/GetLock --json '{{"name": "boss"}}' | grep LOCK_MODE_LEAD"#,
            cluster.addresses(0)?.http
        );
        cluster.script(&through_gateway, cluster.dir()).await?;
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_watch_resumes_at_a_position_without_a_cluster_id() -> anyhow::Result<()> {
    with_cluster(one_node("old-watch"), LIMIT, async |cluster| {
        let mut locks = cluster.locks(0)?;
        let mut old = OldSession::open(locks.clone()).await?;
        old.ask(1, exclusive("job", "~0", ""))?;
        old.grant().await?;
        let present = news(&mut watch(&mut locks, "job", Vec::new()).await?).await?;
        old.close().await?;
        let position = pb::Position {
            shard: present.shard,
            revision: present.revision,
            cluster_id: String::new(),
        };
        let missed = news(&mut watch(&mut locks, "job", vec![position]).await?).await?;
        let kinds = missed.changes.iter().map(pb::Change::kind);
        ensure!(kinds.eq([pb::ChangeKind::Released]), "{missed:?}");
        Ok(())
    })
    .await
}

fn with_token<T>(token: &str, message: T) -> anyhow::Result<Request<T>> {
    let mut request = Request::new(message);
    let bearer = format!("Bearer {}", token.trim()).parse()?;
    request.metadata_mut().insert("authorization", bearer);
    Ok(request)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_calls_are_no_way_around_a_sessions_secret() -> anyhow::Result<()> {
    let auth = tempfile::tempdir()?;
    fs::write(
        auth.path().join("rights"),
        "app lock use *\nops * admin *\n",
    )?;
    let options = one_node("old-auth").with_env("LOCKSTEP_AUTH_DIR", auth.path().display());
    with_cluster(options, LIMIT, async |cluster| {
        let tokens = auth.path().join("tokens").display().to_string();
        let app = cluster
            .lockstepctl(&["token", "new", "app", "--add-to", &tokens])
            .await?;
        let ops = cluster
            .lockstepctl(&["token", "new", "ops", "--add-to", &tokens])
            .await?;
        let mut locks = cluster.locks(0)?;
        until("the tokens are known", STEP, || async {
            let list = with_token(&ops, pb::ListSessionsRequest::default());
            let list = list.map_err(|error| error.to_string())?;
            let listed = locks.clone().list_sessions(list).await;
            listed.map_err(|status| status.to_string())
        })
        .await?;

        let refusal = locks.open_session(with_token(&app, open_request())?).await;
        let refusal = refusal.err().context("a session without a secret")?;
        ensure!(
            refusal.message().contains("upgrade the client"),
            "{refusal}"
        );
        let open = with_token(&app, twin::OpenSessionRequest::default())?;
        let session_id = cluster
            .sessions(0)?
            .open_session(open)
            .await?
            .into_inner()
            .session_id;
        let close = pb::CloseSessionRequest { session_id };
        let keep = pb::KeepAliveRequest { session_id };
        for refusal in [
            locks.keep_alive(with_token(&app, keep)?).await.err(),
            locks.close_session(with_token(&app, close)?).await.err(),
        ] {
            let code = refusal.map(|status| status.code());
            ensure!(code == Some(Code::PermissionDenied), "{code:?}");
        }
        locks.close_session(with_token(&ops, close)?).await?;
        Ok(())
    })
    .await
}
