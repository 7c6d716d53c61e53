//! What an application's own user meets: lists, dead letters, and a token that is renewed late.

use anyhow::ensure;
use lockstep_client::{Client, ClientConfig, SessionOptions};
use lockstep_harness::{
    cluster::{Protection, READY_LIMIT, with_cluster},
    credentials::client_config,
};

use super::{alone, shell};

const LISTS: &str = r#"
    lockstepctl user add app --allow '* use b # one name' --allow '* use c*' --allow '* read c1' --allow '* read e'
    lockstepctl token new app >app
    for kind in queue topic 'cache ns'; do
        for name in a b b2 c1; do lockstepctl $kind create $name; done
        test "$(lockstepctl --token-file app $kind ls | awk 'NR > 1 {print $1}' | xargs)" = 'b c1'
    done
    fails 'queue read a' lockstepctl --token-file app queue ls --prefix a"#;

const DEAD_LETTERS: &str = r#"
    counts() { test "$(lockstepctl -o json queue describe $1 | jq -c '[.dead_letters, .in_dead_letter_queue]')" = "$2"; }
    for name in a b; do lockstepctl queue update $name --max-deliveries 1 --dead-letter-queue c1; done
    for name in a b b; do
        echo job | lockstepctl queue publish $name
        fails 'commands failed' lockstepctl queue consume $name --count 1 --exec false
    done
    echo ordinary | lockstepctl queue publish c1
    eventually counts b '[0,2]'
    eventually counts c1 '[3,null]'
    for command in describe redrive 'peek --dead' 'purge --dead'; do
        lockstepctl queue $command b 2>&1 | grep 'dead letters.* c1'
    done
    lockstepctl queue purge c1 2>&1 | grep '3 of them were dead letters'
    eventually counts b '[0,0]' "#;

/// The node has refused the consumer before its token file is renewed.
const LAPSE: &str = r#"
    lockstepctl token new app >next
    lockstepctl -o json token new app >old
    jq -r .token old >worker
    lockstepctl --token-file worker queue consume c1 --count 2 >got & consumer=$!
    echo first | lockstepctl queue publish c1
    acknowledged() { lockstepctl -o json queue describe c1 | jq -e '.ready + .in_flight == 0'; }
    eventually acknowledged
    lockstepctl token revoke app $(jq -r .id old)
    echo second | lockstepctl queue publish c1
    eventually grep -q '"unauthenticated".*Consume' node-1.log
    mv next worker
    wait $consumer
    test "$(xargs <got)" = 'first second' "#;

#[tokio::test(flavor = "multi_thread")]
async fn an_application_lists_its_own_finds_dead_letters_and_outlasts_a_late_token()
-> anyhow::Result<()> {
    let options = alone("test-least-rights", Protection::Tls).with_shards(2);
    with_cluster(options, READY_LIMIT * 2, async |cluster| {
        for script in [LISTS, DEAD_LETTERS, LAPSE] {
            shell(cluster, script).await?;
        }
        let config = client_config(cluster.endpoints());
        let admin = Client::connect(config.clone()).await?;
        let session = admin.open_session(SessionOptions::default()).await?;
        let mut guards = Vec::new();
        for name in ["a", "b", "b2", "c", "c1", "c2", "d", "e2"] {
            guards.push(session.lock(name).acquire().await?);
        }
        let token_file = Some(cluster.dir().join("app"));
        let app = Client::connect(ClientConfig {
            token_file,
            ..config
        })
        .await?
        .listing_readable();
        for size in [1, 2, 100] {
            let (mut names, mut next) = (Vec::new(), Some(String::new()));
            while let Some(token) = next {
                let page = app.list_locks("", size, &token).await?;
                names.extend(page.items.into_iter().map(|lock| lock.name));
                next = page.next_page_token;
            }
            ensure!(names == ["b", "c", "c1", "c2"], "{names:?}");
        }
        let first = app.queues().list(1, "").await?;
        ensure!(first.next_page_token.as_deref() == Some("b"));
        ensure!(app.queues().list(1, "b").await?.next_page_token.is_none());
        Ok(())
    })
    .await
}
