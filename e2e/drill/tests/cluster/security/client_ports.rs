//! The client ports with a certificate of their own, and without TLS behind a service mesh.

use lockstep_harness::cluster::{ClusterOptions, Protection, READY_LIMIT, with_cluster};

use super::{alone, shell};

async fn run(options: ClusterOptions, script: &str) -> anyhow::Result<()> {
    with_cluster(
        options.with_front_ends(),
        READY_LIMIT * 2,
        async |cluster| {
            let at = cluster.addresses(0)?;
            let ports = format!(
                "grpc={} http={} sqs={} redis={} peer={}",
                at.client, at.http, at.sqs, at.redis, at.peer
            );
            shell(cluster, &format!("{ports}\n{script}"))
                .await
                .map(drop)
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_certificate_is_added_renewed_and_removed_without_a_restart() -> anyhow::Result<()>
{
    // As from a public CA: for servers only, without a URI, and with a key that is not PKCS #8.
    const SCRIPT: &str = r#"
        for name in first second; do
            openssl ecparam -name prime256v1 -genkey -out $name.key
            openssl req -x509 -key $name.key -subj /CN=$name -out $name.crt -addext basicConstraints=CA:FALSE \
                -addext extendedKeyUsage=serverAuth -addext 'subjectAltName=DNS:*.example.test'
        done
        put() { cat "$@" >next.pem; mv next.pem pki/nodes/client-ports.pem; }
        shows() { grep "^subject=CN *= *$1" <<<"$(openssl s_client -connect "${@:2}" </dev/null 2>&1)"; }
        echo Internal.example.test >pki/nodes/client-ports.except
        put first.crt first.key
        for port in $grpc $http $sqs $redis; do
            eventually shows first $port -servername Locks.example.test
            shows node-1 $port -servername localhost
            shows node-1 $port -servername internal.example.test
        done
        shows first $redis -noservername
        shows node-1 $http -noservername
        shows node-1 $peer -servername locks.example.test
        lockstepctl whoami
        curl -sSf --noproxy '*' --connect-to ::$http --cacert first.crt --cert pki/admin/tls.crt --key pki/admin/tls.key \
            https://locks.example.test/metrics >metrics

        put second.crt first.key
        eventually grep 'client-ports.pem does not belong to the private key' node-1.log
        shows first $redis -noservername
        put second.key second.crt
        eventually shows second $redis -noservername
        rm pki/nodes/client-ports.pem
        eventually shows node-1 $redis -noservername"#;
    run(alone("test-client-ports", Protection::Tls), SCRIPT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_a_mesh_clients_need_a_token_but_no_tls() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        token=$(cat pki/admin/token)
        lockstepctl queue create jobs
        export LOCKSTEP_CA=
        lockstepctl lock run a -- true
        fails 'did not say who you are' lockstepctl --token-file '' whoami
        curl -sSf -H "Authorization: Bearer $token" http://$http/metrics >metrics
        fails 401 curl -sSf http://$http/metrics
        url() {
            curl -sSf http://$sqs -H 'X-Amz-Target: AmazonSQS.GetQueueUrl' -H 'Content-Type: application/x-amz-json-1.0' \
                -d '{"QueueName": "jobs"}' "$@"
        }
        url -H "X-Amz-Security-Token: $token" | grep "http://$sqs/"
        fails 'error: 40' url
        exec 3<>/dev/tcp/${redis/://}
        replies() { printf '%s\r\n' "$2" >&3; read -r reply <&3; [[ $reply == "$1"* ]]; }
        replies -NOAUTH 'SET k v'
        replies +OK "AUTH $token"
        replies +OK 'SET k v'"#;
    let options = ClusterOptions::new("test-mesh")
        .with_shards(1)
        .with_protection(Protection::Tls);
    run(options.with_env("LOCKSTEP_TLS_MODE", "mesh"), SCRIPT).await
}
