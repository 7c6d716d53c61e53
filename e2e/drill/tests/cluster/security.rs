//! Who gets in: nodes and clients with the right certificates, tokens and rights, and nobody else.

mod at_rest;
mod client_ports;
mod fences;
mod files;
mod follow_ups;
mod founding;
mod least_rights;
mod members;
mod methods;
mod schedules;
mod streams;
mod tenants;
mod topics;
mod transport;
mod users;

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{bail, ensure};
use lockstep_client::{Client, ClientConfig, Session, SessionOptions, SessionState};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Protection, READY_LIMIT, STOP_LIMIT, with_cluster},
    poll::until,
};
use lockstep_proto::{
    lock::v1::{
        AbandonRequest, AcquireOperation, AcquireRequest, AttachStream, BeginRunRequest,
        CancelRequest, CompleteRunRequest, DowngradeRequest, LimitHoldRequest, LockMode, LockSpec,
        ProclaimRequest, ReleaseRequest, RenewRequest, SessionRequest, UpgradeRequest,
        lock_service_client::LockServiceClient, session_request::Request as Say,
    },
    session::v1::{
        CloseSessionRequest, KeepAliveRequest, ListSessionsRequest, OpenSessionRequest,
        session_service_client::SessionServiceClient,
    },
};
use tonic::{
    Code, Status,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint},
};

/// For what a node notices within seconds.
const STEP: Duration = Duration::from_secs(30);
const CLUSTER_ID: &str = "orders-1";

/// One protected node.
fn alone(name: &str, protection: Protection) -> ClusterOptions {
    ClusterOptions {
        nodes: 1,
        founders: 1,
        shards: 1,
        protection,
        ..ClusterOptions::new(name)
    }
}

/// Runs a script in the cluster's directory. `fails WORDS COMMAND` expects a failure with these words, and
/// `eventually COMMAND` waits for success.
async fn shell(cluster: &Cluster, script: &str) -> anyhow::Result<String> {
    const PRELUDE: &str = r#"set -x
        fails() { local said; ! said=$("${@:2}" 2>&1) && grep -q -- "$1" <<<"$said"; }
        eventually() { until "$@"; do sleep 0.1; done; }"#;
    let http = cluster.addresses(0)?.http;
    cluster
        .script(
            &format!("{PRELUDE}\nHTTP=https://{http}\n{script}"),
            cluster.dir(),
        )
        .await
}

/// A cluster with TLS and rights, and where its files are.
struct Secured {
    cluster: Cluster,
    dir: PathBuf,
}

impl Secured {
    /// Three nodes with certificates and rights; none is started.
    async fn prepare(name: &str) -> anyhow::Result<Self> {
        let cluster = Cluster::prepare(ClusterOptions::new(name)).await?;
        let dir = cluster.dir().to_owned();
        let secured = Self { cluster, dir };
        secured.authority("ca").await?;
        for at in 0..3 {
            secured.issue("ca", at, &format!("node-{}", at + 1)).await?;
        }
        let auth = secured.dir.join("auth");
        fs::create_dir_all(&auth)?;
        fs::write(
            auth.join("rights"),
            "orders lock use orders/*\napp lock use *\nnobody cache read nothing\n",
        )?;
        Ok(secured)
    }

    fn path(&self, path: &str) -> String {
        self.dir.join(path).display().to_string()
    }

    async fn authority(&self, name: &str) -> anyhow::Result<()> {
        let dir = self.path(name);
        let arguments = ["certs", "init", &dir, "--cluster", CLUSTER_ID];
        self.cluster.lockstepctl(&arguments).await?;
        Ok(())
    }

    /// Gives a node a certificate of this name.
    async fn issue(&self, authority: &str, at: usize, name: &str) -> anyhow::Result<()> {
        let (dir, to) = (self.path(authority), self.path(&format!("tls-{at}")));
        let arguments = ["certs", "issue", &dir, "--node", name, "--to", &to];
        self.cluster.lockstepctl(&arguments).await?;
        Ok(())
    }

    async fn token(&self, name: &str) -> anyhow::Result<PathBuf> {
        let tokens = self.path("auth/tokens");
        let token = self
            .cluster
            .lockstepctl(&["token", "new", name, "--add-to", &tokens])
            .await?;
        let file = self.dir.join(format!("{name}.token"));
        fs::write(&file, token)?;
        Ok(file)
    }

    fn spawn(&mut self, at: usize) -> anyhow::Result<()> {
        let (tls, auth) = (self.path(&format!("tls-{at}")), self.path("auth"));
        let env = [("LOCKSTEP_TLS_DIR", &*tls), ("LOCKSTEP_AUTH_DIR", &*auth)];
        self.cluster.spawn_with(at, &env)
    }

    /// Starts all, and waits until they are a cluster.
    async fn start(&mut self) -> anyhow::Result<()> {
        for at in 0..3 {
            self.spawn(at)?;
        }
        for at in 0..3 {
            self.says(at, "in the cluster", 1).await?;
        }
        Ok(())
    }

    fn config(&self) -> ClientConfig {
        ClientConfig {
            authority: Some(self.dir.join("ca/ca.crt")),
            ..ClientConfig::new(self.cluster.endpoints())
        }
    }

    /// How often a node has said something.
    fn said(&self, at: usize, words: &str) -> usize {
        let file = self.dir.join(format!("node-{}.log", at + 1));
        let log = fs::read_to_string(file).unwrap_or_default();
        log.matches(words).count()
    }

    /// Waits until a node has said something so often.
    async fn says(&self, at: usize, words: &str, times: usize) -> anyhow::Result<()> {
        until(format!("node-{} says {words:?}", at + 1), STEP, || async {
            match self.said(at, words) {
                count if count >= times => Ok(()),
                count => Err(format!("{count} times")),
            }
        })
        .await?;
        Ok(())
    }

    async fn run(
        mut self,
        scenario: impl AsyncFnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let outcome = scenario(&mut self).await;
        outcome.map_err(|error| self.cluster.explain(error))
    }
}

/// Instead of a refusal.
const LET_IN: &str = "was let in";

async fn refusal(config: ClientConfig) -> String {
    match Client::connect(config).await {
        Ok(_) => LET_IN.to_owned(),
        Err(error) => error.to_string(),
    }
}

fn is_alive(session: &Session) -> bool {
    matches!(session.state(), SessionState::Alive { .. })
}

fn is_denied(error: &impl ToString) -> bool {
    error.to_string().contains("PERMISSION_DENIED")
}

/// One cluster for all of it: starting one takes longer than the questions.
#[tokio::test(flavor = "multi_thread")]
async fn only_those_who_prove_who_they_are_get_in_and_what_they_may() -> anyhow::Result<()> {
    let secured = Secured::prepare("test-secured").await?;
    let orders = secured.token("orders").await?;
    secured.authority("other").await?;
    secured
        .run(async |secured| {
            secured.start().await?;
            let known = ClientConfig {
                token_file: Some(orders.clone()),
                request_timeout: READY_LIMIT,
                ..secured.config()
            };
            let client = Client::connect(known.clone()).await?;
            let session = client.open_session(SessionOptions::default()).await?;
            session.lock("orders/1").acquire().await?;
            let denied = session.lock("others/1").acquire().await.unwrap_err();
            ensure!(is_denied(&denied), "{denied}");
            ensure!(is_alive(&session), "a refusal ended the session");
            let denied = client.list_locks("", 10, "").await.unwrap_err();
            ensure!(is_denied(&denied), "{denied}");
            client.list_locks("orders/", 10, "").await?;

            // By a certificate.
            let app = secured.path("app");
            let authority = secured.path("ca");
            let arguments = [
                "certs", "issue", &authority, "--client", "app", "--to", &app,
            ];
            secured.cluster.lockstepctl(&arguments).await?;
            let certified = ClientConfig {
                certificate: Some(PathBuf::from(&app).join("tls.crt")),
                key: Some(PathBuf::from(&app).join("tls.key")),
                ..secured.config()
            };
            let client = Client::connect(certified.clone()).await?;
            let session = client.open_session(SessionOptions::default()).await?;
            session.lock("others/1").acquire().await?;

            let mut plain = known.clone();
            plain.authority = None;
            let mut stranger = known.clone();
            stranger.authority = Some(secured.dir.join("other/ca.crt"));
            let mut unknown = known.clone();
            let wrong = secured.dir.join("wrong.token");
            fs::write(&wrong, format!("orders.{}", "0".repeat(64)))?;
            unknown.token_file = Some(wrong);
            let mut foreign = certified;
            let spy = secured.path("spy");
            let authority = secured.path("other");
            let arguments = [
                "certs", "issue", &authority, "--client", "app", "--to", &spy,
            ];
            secured.cluster.lockstepctl(&arguments).await?;
            foreign.certificate = Some(PathBuf::from(&spy).join("tls.crt"));
            foreign.key = Some(PathBuf::from(&spy).join("tls.key"));
            for (config, words) in [
                (plain, "speaks TLS"),
                (stranger, "not signed by the CA"),
                (secured.config(), "did not say who you are"),
                (unknown, "token is not known"),
            ] {
                let told = refusal(config).await;
                ensure!(told.contains(words), "{words:?} is not in {told:?}");
            }
            // The node says why after the client takes itself for connected: the word may be lost with the connection.
            let told = refusal(foreign).await;
            ensure!(told != LET_IN, "another authority's client {told}");
            Ok(())
        })
        .await
}

/// Leaves, keys and at last the authority are replaced under a session that holds a lock.
#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_replaced_under_a_session() -> anyhow::Result<()> {
    const TAKEN: &str = "new certificates are in use";
    const KEPT: &str = "so the old ones stay";
    let secured = Secured::prepare("test-rotation").await?;
    let token = secured.token("orders").await?;
    secured
        .run(async |secured| {
            secured.start().await?;
            let old = ClientConfig {
                token_file: Some(token.clone()),
                request_timeout: READY_LIMIT,
                ..secured.config()
            };
            let client = Client::connect(old.clone()).await?;
            let session = client.open_session(SessionOptions::default()).await?;
            let guard = session.lock("orders/1").acquire().await?;

            secured.authority("next").await?;
            let next = fs::read_to_string(secured.path("next/ca.crt"))?;
            let both = next.clone() + &fs::read_to_string(secured.path("ca/ca.crt"))?;
            // Everybody believes both, then shows the new, then believes only that.
            fs::write(secured.path("next/ca.crt"), &both)?;
            for at in 0..3 {
                fs::write(secured.path(&format!("tls-{at}/ca.crt")), &both)?;
                secured.says(at, TAKEN, 1).await?;
            }
            for at in 0..3 {
                secured
                    .issue("next", at, &format!("node-{}", at + 1))
                    .await?;
                secured.says(at, TAKEN, 2).await?;
            }
            for at in 0..3 {
                fs::write(secured.path(&format!("tls-{at}/ca.crt")), &next)?;
                secured.says(at, TAKEN, 3).await?;
            }
            // The other nodes' connections were opened with the old one's certificates.
            secured.says(0, "are no longer trusted", 1).await?;
            let told = refusal(old.clone()).await;
            ensure!(told.contains("not signed by the CA"), "{told}");
            fs::write(secured.path("ca/ca.crt"), &next)?;
            Client::connect(old).await?;
            ensure!(is_alive(&session), "the session is over");
            guard.release().await?;

            // A new certificate without its key changes nothing.
            let refused = secured.said(0, KEPT);
            fs::copy(secured.path("tls-1/tls.crt"), secured.path("tls-0/tls.crt"))?;
            secured.says(0, KEPT, refused + 1).await?;
            session.lock("orders/2").acquire().await?;
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_anothers_certificate_or_another_authority_takes_no_part() -> anyhow::Result<()>
{
    let mut secured = Secured::prepare("test-impostor").await?;
    secured.issue("ca", 2, "node-2").await?;
    secured.spawn(2)?;
    let exit = secured.cluster.wait_exit(2, STOP_LIMIT).await?;
    ensure!(!exit.success(), "it runs under another node's name");
    secured.says(2, "this is node \"node-3\"", 1).await?;

    secured.authority("other").await?;
    secured.issue("other", 2, "node-3").await?;
    for at in 0..3 {
        secured.spawn(at)?;
    }
    secured
        .run(async |secured| {
            // All three are founders, so there is no cluster without it.
            secured.says(0, "no connection to a peer", 1).await?;
            secured.says(2, "no connection to a peer", 1).await?;
            ensure!(secured.said(0, "in the cluster") == 0, "it was let in");
            Ok(())
        })
        .await
}

/// A client that shows a token.
type Known = (LockServiceClient<Way>, SessionServiceClient<Way>);
type Way = InterceptedService<Channel, Token>;

#[derive(Clone)]
struct Token(String);

impl Interceptor for Token {
    fn call(&mut self, mut call: tonic::Request<()>) -> Result<tonic::Request<()>, Status> {
        let bearer = format!("Bearer {}", self.0.trim()).parse();
        let bearer = bearer.map_err(|_| Status::internal("the token is no text"))?;
        call.metadata_mut().insert("authorization", bearer);
        Ok(call)
    }
}

/// How every call for a session ends that somebody else has opened.
async fn take_over(
    (client, sessions): &mut Known,
    session_id: u64,
    secret: &[u8],
) -> [Option<Status>; 14] {
    let locks = vec![LockSpec {
        name: "theirs".to_owned(),
        mode: LockMode::Exclusive.into(),
        ..LockSpec::default()
    }];
    let acquire = AcquireRequest {
        session_id,
        session_secret: secret.to_vec(),
        operation: Some(AcquireOperation {
            locks,
            ..AcquireOperation::default()
        }),
        ..AcquireRequest::default()
    };
    let attach = SessionRequest {
        request: Some(Say::Attach(AttachStream {
            session_id,
            session_secret: secret.to_vec(),
            resume: true,
        })),
    };
    let attached = async {
        let stream = client.clone().session(tokio_stream::once(attach)).await?;
        stream.into_inner().message().await
    };
    let attached = attached.await.err();
    let names = vec!["theirs".to_owned()];
    let close = CloseSessionRequest {
        session_id,
        session_secret: secret.to_vec(),
        at_once: true,
    };
    let abandon = AbandonRequest {
        session_id,
        session_secret: secret.to_vec(),
        serial: 1,
        names,
    };
    let cancel = CancelRequest {
        session_id,
        session_secret: secret.to_vec(),
        serial: 1,
        name: "theirs".to_owned(),
    };
    macro_rules! bare {
        ($request:ident $(, $name:ident)?) => {
            $request {
                session_id,
                session_secret: secret.to_vec(),
                $($name: "theirs".to_owned(),)?
                ..$request::default()
            }
        };
    }
    let keep_alive = KeepAliveRequest {
        session_id,
        session_secret: secret.to_vec(),
    };
    [
        attached,
        client.acquire(acquire).await.err(),
        sessions.keep_alive(keep_alive).await.err(),
        sessions.close_session(close).await.err(),
        client.abandon(abandon).await.err(),
        client.cancel(cancel).await.err(),
        client.release(bare!(ReleaseRequest)).await.err(),
        client.renew(bare!(RenewRequest)).await.err(),
        client.upgrade(bare!(UpgradeRequest)).await.err(),
        client.downgrade(bare!(DowngradeRequest)).await.err(),
        client.proclaim(bare!(ProclaimRequest)).await.err(),
        client.limit_hold(bare!(LimitHoldRequest, name)).await.err(),
        client.begin_run(bare!(BeginRunRequest, name)).await.err(),
        client
            .complete_run(bare!(CompleteRunRequest, name))
            .await
            .err(),
    ]
}

/// The ids of sessions are in listings, so they must not be enough to use one.
#[tokio::test(flavor = "multi_thread")]
async fn a_session_is_its_owners_alone() -> anyhow::Result<()> {
    let auth = tempfile::tempdir()?;
    let rights = "a lock use *\nb lock use *\nops * admin *\n";
    fs::write(auth.path().join("rights"), rights)?;
    let mut options = ClusterOptions::new("test-owners")
        .with_shards(2)
        .with_env("LOCKSTEP_AUTH_DIR", auth.path().display());
    (options.nodes, options.founders) = (1, 1);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        let tokens = auth.path().join("tokens").display().to_string();
        let endpoint = cluster.endpoints().remove(0);
        let channel = Endpoint::from_shared(format!("http://{endpoint}"))?.connect_lazy();
        let mut clients = Vec::new();
        for name in ["a", "b", "ops"] {
            let made = ["token", "new", name, "--add-to", &tokens];
            let token = Token(cluster.lockstepctl(&made).await?);
            clients.push((
                LockServiceClient::with_interceptor(channel.clone(), token.clone()),
                SessionServiceClient::with_interceptor(channel.clone(), token),
            ));
        }
        let [a, b, (_, ops)] = clients.as_mut_slice() else {
            bail!("there are three clients");
        };
        until("the tokens are known", STEP, || async {
            let mut ops = ops.clone();
            let listed = ops.list_sessions(ListSessionsRequest::default()).await;
            listed.map_err(|status| status.to_string())
        })
        .await?;
        let opened =
            a.1.open_session(OpenSessionRequest::default())
                .await?
                .into_inner();
        let (session_id, session_secret) = (opened.session_id, opened.session_secret);
        let attempts = [
            take_over(b, session_id, &session_secret).await,
            take_over(a, session_id, &[]).await,
            take_over(a, session_id, &[7; 16]).await,
        ];
        for (at, ended) in attempts.iter().flatten().enumerate() {
            let code = ended.as_ref().map(Status::code);
            ensure!(code == Some(Code::PermissionDenied), "call {at}: {ended:?}");
        }
        a.1.keep_alive(KeepAliveRequest {
            session_id,
            session_secret,
        })
        .await?;
        let listed = ops.list_sessions(ListSessionsRequest::default()).await?;
        let sessions = listed.into_inner().sessions;
        let owners = sessions
            .iter()
            .map(|one| one.labels.get("lockstep.dev/owner"));
        ensure!(owners.eq([Some(&"a".to_owned())]), "{sessions:?}");
        let close = CloseSessionRequest {
            session_id,
            at_once: true,
            session_secret: Vec::new(),
        };
        ops.close_session(close).await?;

        let measured = cluster.http(0, "/metrics").await?;
        ensure!(measured.status == 401, "{measured:?}");
        Ok(())
    })
    .await
}
