//! What the documents tell a reader to run works on three nodes: in a shell, and in Rust.

use std::time::Duration;

use anyhow::{Context, ensure};
use lockstep_harness::cluster::{ClusterOptions, with_cluster};
use lockstep_tidy::{Tag, examples};

/// For all examples together: each takes less than a second.
const LIMIT: Duration = Duration::from_secs(180);

#[tokio::test]
async fn every_example_that_is_to_run_runs() -> anyhow::Result<()> {
    let root = std::path::absolute("../..")?;
    let mut examples = examples(&root)?;
    examples.retain(|example| example.tag == Some(Tag::Run) && example.language == "sh");
    ensure!(!examples.is_empty(), "no examples were found");
    let dir = tempfile::tempdir()?;
    let options = ClusterOptions::new("test-documents").with_lock_shards(0);
    with_cluster(options, LIMIT, async |cluster| {
        let http = cluster.addresses(0)?.http.to_string();
        for example in &examples {
            let script = example.text.replace("127.0.0.1:7402", &http);
            let ran = cluster.script(&script, dir.path()).await;
            ran.with_context(|| format!("{}:{}", example.document, example.line))?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn rust_that_is_to_run_is_part_of_a_program_that_runs() -> anyhow::Result<()> {
    let root = std::path::absolute("../..")?;
    let program = include_str!("../../../../clients/rust/examples/first_hour.rs");
    for example in examples(&root)? {
        let is_to_run = example.tag == Some(Tag::Run) && example.language == "rust";
        ensure!(
            !is_to_run || program.contains(&example.text),
            "{}:{} is not in first_hour.rs",
            example.document,
            example.line
        );
    }
    let options = ClusterOptions::new("test-first-hour").with_lock_shards(0);
    with_cluster(options, LIMIT, async |cluster| {
        let script = r#""$(dirname "$(command -v lockstep-node)")/examples/first_hour""#;
        let said = cluster.script(script, &root).await?;
        ensure!(said.contains(r#""hello", try 2"#), "{said}");
        Ok(())
    })
    .await
}
