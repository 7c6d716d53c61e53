//! One user neither crowds out the others, nor sees their names, nor steers their terminals; and refusals say why.

use anyhow::{bail, ensure};
use lockstep_client::{AcquireError, Client, ClientConfig, SessionOptions};
use lockstep_harness::{
    cluster::{Cluster, Protection, READY_LIMIT, with_cluster},
    credentials::client_config,
};

use super::{alone, shell};

/// `call SERVICE/METHOD JSON` goes through the gateway, as the administrator.
const CALL: &str = r#"
    call() {
        curl -sS --fail-with-body --cacert "$LOCKSTEP_CA" -H "Authorization: Bearer $(cat pki/admin/token)" \
            -H 'Content-Type: application/json' "$HTTP/lockstep.$1" -d "$2"
    }"#;

async fn on_one_node(name: &str, script: &str) -> anyhow::Result<()> {
    with_cluster(
        alone(name, Protection::Tls),
        READY_LIMIT * 2,
        async |cluster| shell(cluster, &format!("{CALL}{script}")).await.map(drop),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_fills_the_audit_log_or_the_table_of_users() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        jq -n '{name: ("\u0001" * 250000)}' >long
        fails INVALID_ARGUMENT call queue.v1.QueueService/DeleteQueue @long
        eventually grep -q '250000 bytes.*DeleteQueue' node-1.log
        test $(grep DeleteQueue node-1.log | wc -c) -lt 4000

        put() {
            jq -n --arg who $1 --argjson count $2 '{name: $who, manager: "SyncUser \($who)",
                rules: [range($count) | {service: "lock", verb: "use", names: ("x" * 500)}]}' >user
            call auth.v1.AuthService/PutUser @user
        }
        for user in 1 2 3 4; do put greedy/$user 250; done
        fails ACCOUNTS_FULL put greedy/5 250
        put greedy/4 249
        put other/1 256"#;
    on_one_node("test-shares", SCRIPT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_managers_name_stays_text_and_what_it_left_can_be_removed() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        managed='{"name": "m", "manager": "a\u001b[2J\u009bb", "settings": {}}'
        call queue.v1.QueueService/CreateQueue "$managed"
        call cache.v1.CacheService/CreateNamespace "$managed"
        call auth.v1.AuthService/PutUser "$(jq 'del(.settings)' <<<"$managed")"
        lockstepctl -o json user ls | grep -F 'u009b'
        for kind in queue 'cache ns' user; do
            fails 'a.u{1b}.2J.u{9b}b' lockstepctl $kind rm m
            lockstepctl $kind rm --force m
            fails 'nothing was deleted\|there is no user' lockstepctl $kind rm m
        done"#;
    on_one_node("test-managed", SCRIPT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_names_the_cause_and_what_it_did() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        refused() {
            local code=0
            lockstepctl "${@:2}" 2>said || code=$?
            test $code = 1 && grep "$1" said && ! grep 'are running' said
        }
        echo admin.0 >wrong
        lockstepctl certs init other
        refused 'not known' --token-file wrong status
        refused 'who you are' --token-file '' status
        refused 'speaks TLS' --ca '' status
        refused 'not signed by the CA' --ca other/ca.crt status
        refused 'no role' role rm nosuch
        refused QUEUE_NOT_FOUND -o json queue rm nosuch
        jq -e '.error | .reason == "QUEUE_NOT_FOUND" and .exit_code == 1' said

        lockstepctl role add r --allow 'lock use a'
        lockstepctl role add r --allow 'lock use b' 2>&1 | grep "lost rule 'lock use a'"
        test -z "$(lockstepctl user add app --role r 2>&1)"
        lockstepctl user add app --allow 'lock use c' 2>&1 | grep "lost role 'r'"

        lockstepctl queue create q
        lockstepctl queue update q | grep unchanged
        echo one | lockstepctl queue publish q --key k
        lockstepctl queue consume q --count 1 --exec 'test $LOCKSTEP_KEY = k && lockstepctl whoami'
        export LOCKSTEP_TOKEN_FILE= LOCKSTEP_CERT=pki/admin/tls.crt LOCKSTEP_KEY=pki/admin/tls.key
        echo two | lockstepctl queue publish q --key k
        lockstepctl queue consume q --count 1 --exec 'test $LOCKSTEP_KEY = k && lockstepctl whoami &&
            LOCKSTEP_CERT=pki/monitor/tls.crt LOCKSTEP_KEY=pki/monitor/tls.key lockstepctl whoami | grep monitor'"#;
    on_one_node("test-causes", SCRIPT).await
}

/// What the user of this token is told when it closes a cycle with two sessions of the administrator.
async fn cycle_told_to(cluster: &Cluster, token: &str) -> anyhow::Result<String> {
    let config = client_config(cluster.endpoints());
    let admin = Client::connect(config.clone()).await?;
    let token_file = Some(cluster.dir().join(token));
    let user = Client::connect(ClientConfig {
        token_file,
        ..config
    })
    .await?;
    let first = admin.open_session(SessionOptions::default()).await?;
    let second = admin.open_session(SessionOptions::default()).await?;
    // Opened after the others have locks: the youngest session gives way.
    let _held = (
        first.lock("app/1").owner("payroll").acquire().await?,
        second.lock("secret").owner("payroll").acquire().await?,
    );
    let victim = user.open_session(SessionOptions::default()).await?;
    let _own = victim.lock("app/2").owner("me").acquire().await?;
    let ended = tokio::select! {
        ended = first.lock("secret").owner("payroll").acquire() => bail!("{:?}", ended.err()),
        ended = second.lock("app/2").owner("payroll").acquire() => bail!("{:?}", ended.err()),
        ended = victim.lock("app/1").owner("me").acquire() => ended,
    };
    for session in [first, second, victim] {
        session.close().await?;
    }
    match ended {
        Err(AcquireError::Deadlock { cycle, .. }) => Ok(cycle),
        other => bail!("no deadlock: {:?}", other.err()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadlock_names_only_locks_that_its_victim_may_read() -> anyhow::Result<()> {
    const USER: &str =
        "lockstepctl user add app --allow 'lock use app/*'; lockstepctl token new app >app";
    let options = alone("test-hidden-cycle", Protection::Tls);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        shell(cluster, USER).await?;
        let told = cycle_told_to(cluster, "app").await?;
        ensure!(told.contains("app/2"), "{told}");
        ensure!(
            !told.contains("secret") && !told.contains("payroll"),
            "{told}"
        );
        let told = cycle_told_to(cluster, "pki/admin/token").await?;
        ensure!(
            told.contains("secret") && told.contains("payroll"),
            "{told}"
        );
        Ok(())
    })
    .await
}
