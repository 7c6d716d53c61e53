//! Users and their tokens, limits, the audit log, and the way in over HTTP.

use anyhow::ensure;
use lockstep_client::{Client, ClientConfig, QueueSettings, SessionOptions};
use lockstep_harness::{
    cluster::{ClusterOptions, Protection, READY_LIMIT, with_cluster},
    credentials::client_config,
};

use super::{alone, is_alive, shell};

#[tokio::test(flavor = "multi_thread")]
async fn a_user_counts_on_every_node_at_once_and_the_files_need_no_quorum() -> anyhow::Result<()> {
    const USE: &str = r#"
        lockstepctl role add orders --allow 'lock use orders/*'
        lockstepctl user add app --role orders
        lockstepctl token new app >app
        for node in ${LOCKSTEP_ENDPOINTS//,/ }; do
            lockstepctl --token-file app --endpoints $node --only-endpoints lock run orders/1 -- true
        done
        fails 'lock use others/1' lockstepctl --token-file app lock run others/1 -- true
        fails PERMISSION_DENIED lockstepctl --token-file app user add app --allow '* admin *'
        fails ROLE_IN_USE lockstepctl role rm orders
        lockstepctl user rm app
        fails 'not known' lockstepctl --token-file app whoami
        for line in '"allowed".*orders/1.*"app"' '"denied".*others/1' '"unauthenticated".*127.0.0.1' \
            '"administered".*"orders".*"Ok","who":"admin".*PutUser'; do
            eventually grep -q "$line" node-?.log
        done
        fails '' grep -rqFf app node-*"#;
    const BREAK_GLASS: &str = "
        echo 'rescue cluster read *' >>pki/nodes/rights
        lockstepctl token new rescue --add-to pki/nodes/tokens >rescue
        eventually lockstepctl --token-file rescue status";
    let options = ClusterOptions::new("test-users")
        .with_shards(2)
        .with_protection(Protection::Tls)
        .with_env("LOCKSTEP_AUDIT_PREFIXES", "orders/");
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        shell(cluster, USE).await?;
        cluster.kill_all().await?;
        cluster.spawn(0)?;
        shell(cluster, BREAK_GLASS).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_replaced_under_a_lock_and_a_producer() -> anyhow::Result<()> {
    const FIRST: &str =
        "lockstepctl user add app --allow '* admin *'; lockstepctl token new app >app";
    const NEXT: &str = "
        old=$(lockstepctl -o json user show app | jq -r '.tokens[0].id')
        lockstepctl token new app >next
        mv next app
        lockstepctl token revoke app $old";
    with_cluster(
        alone("test-new-token", Protection::Tls),
        READY_LIMIT * 2,
        async |cluster| {
            shell(cluster, FIRST).await?;
            let token_file = Some(cluster.dir().join("app"));
            let client = Client::connect(ClientConfig {
                token_file,
                ..client_config(cluster.endpoints())
            })
            .await?;
            client
                .queues()
                .create("q", &QueueSettings::default())
                .await?;
            let session = client.open_session(SessionOptions::default()).await?;
            let (guard, producer) = (
                session.lock("a").acquire().await?,
                client.queues().producer("q"),
            );
            producer.publish("before").await?;
            shell(cluster, NEXT).await?;
            producer.publish("after").await?;
            guard.release().await?;
            ensure!(is_alive(&session));
            Ok(())
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_and_the_console_go_by_the_same_rights_and_limits() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        ask() { curl -sS --fail-with-body --cacert "$LOCKSTEP_CA" -H 'Content-Type: application/json' "$HTTP/$1" "${@:2}"; }
        locks=lockstep.lock.v1.LockService sessions=lockstep.session.v1.SessionService
        call() { ask $2 -H "Authorization: Bearer $(cat pki/$1/token)" -d "$3" "${@:4}"; }
        ask openapi.json | jq -e ".paths | has(\"/$locks/Acquire\") and (has(\"/$locks/Watch\") | not)"
        fails UNAUTHENTICATED ask $locks/ListLocks -d {}
        eventually fails PERMISSION_DENIED call monitor $locks/ListLocks {}
        fails NOT_OFFERED call admin $locks/Watch {}
        fails INVALID_ARGUMENT call admin $locks/ListLocks '{"prefx": 1}'

        session=$(call admin $sessions/OpenSession '{"ttlMs": 60000}' | jq -c '{sessionId, sessionSecret}' | tr -d '{}')
        fails limit_sessions call admin $sessions/OpenSession {}
        fails retry-after call admin $sessions/OpenSession {} --include
        lock='{'$session', "operation": {"locks": [{"name": "a", "mode": "LOCK_MODE_EXCLUSIVE"}]}}'
        call admin $locks/Acquire "$lock"
        fails NO_ANSWER call admin $locks/Acquire "$lock" -H 'Connect-Timeout-Ms: 50'
        call admin $sessions/CloseSession '{'$session', "atOnce": true}'
        eventually call admin $sessions/OpenSession {}

        fails UNAUTHENTICATED ask api/login -d '{"token": "admin.0"}'
        ask api/login -c jar -d "{\"token\": \"$(cat pki/admin/token)\"}"
        grep HttpOnly jar
        ask api/$locks/ListLocks -b jar -d {}
        fails UNAUTHENTICATED ask $locks/ListLocks -b jar -d {}
        grep -m 1 'event: patch' <(ask api/events -b jar --no-buffer)
        ask api/logout -b jar -c jar -d {}
        fails UNAUTHENTICATED ask api/events -b jar"#;
    let options = alone("test-gateway", Protection::Tls).with_env("LOCKSTEP_LIMIT_SESSIONS", 1);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        shell(cluster, SCRIPT).await.map(drop)
    })
    .await
}
