//! The users that a release stored may do what they could, and no more.

use lockstep_harness::cluster::Protection;

use crate::stored::Recorded;

/// `version` is the record's cluster version, and each user has its token in a file.
const ACT: &str = r#"set -x
    as() { LOCKSTEP_TOKEN_FILE=$1.token lockstepctl "${@:2}"; }
    refused() { ! as "$@" 2>refusal && grep PERMISSION_DENIED refusal; }
    as early lock run early/new -- true
    refused early lock run late/new -- true
    refused early cache get early key-1
    refused early queue peek early
    ((version >= 4)) || exit 0
    as early.app lock run early/new -- true
    as early.app lock run 'till # 1' -- true
    refused early.app lock run till -- true
    echo new | as early.app queue publish early
    refused early.app queue peek late
    as early.app cache put redis-0 new value
    as early.app cache get early key-1
    refused early.app cache put early key-1 value"#;

#[tokio::test(flavor = "multi_thread")]
async fn stored_users_keep_their_rights() -> anyhow::Result<()> {
    for recorded in Recorded::all("plain") {
        let cluster = recorded.open_with(Protection::Tls).await?;
        // The older records kept no tokens.
        let tokens = match recorded.version() {
            ..4 => "lockstepctl token new early >early.token".to_owned(),
            4.. => format!(
                "head -n 1 '{}' >early.token; lockstepctl token new early.app >early.app.token",
                recorded.file("plain.tokens")
            ),
        };
        cluster.script(&tokens, cluster.dir()).await?;
        let act = format!("version={}\n{ACT}", recorded.version());
        cluster.script(&act, cluster.dir()).await?;
    }
    Ok(())
}
