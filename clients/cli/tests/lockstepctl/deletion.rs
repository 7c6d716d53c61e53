//! The question before a queue or a namespace is deleted.

use std::{
    fs::File,
    io::{Read as _, Write as _},
};

use lockstep_client::fake::FakeCluster;
use nix::pty::openpty;

use super::{end, feed, lockstepctl, run, text};

/// Runs the program on a terminal where somebody has `typed`. Returns its exit code, and all that the terminal shows.
async fn on_terminal(fake: &FakeCluster, args: &[&str], typed: &str) -> (Option<i32>, String) {
    let terminal = openpty(None, None).unwrap();
    let mut keyboard = File::from(terminal.master);
    keyboard.write_all(typed.as_bytes()).unwrap();
    let child = lockstepctl(fake, args)
        .stdin(terminal.slave.try_clone().unwrap())
        .stderr(terminal.slave.try_clone().unwrap())
        .spawn()
        .unwrap();
    let code = end(child).await.status.code();
    // Programs of other tests may inherit the terminal, so its end cannot be waited for.
    let mut screen = File::from(terminal.slave);
    screen.write_all(b"\0").unwrap();
    let bytes = std::io::BufReader::new(keyboard)
        .bytes()
        .map(Result::unwrap);
    let shown: Vec<u8> = bytes.take_while(|byte| *byte != 0).collect();
    (code, text(&shown))
}

async fn filled() -> FakeCluster {
    let fake = FakeCluster::start(1).await;
    run(&fake, &["queue", "create", "q"]).await;
    feed(&fake, &["queue", "publish", "q"], b"a\nb\n").await;
    run(&fake, &["cache", "ns", "create", "n"]).await;
    run(&fake, &["cache", "put", "n", "k", "v"]).await;
    fake
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_terminal_data_is_deleted_only_after_a_yes() {
    let fake = filled().await;
    for (args, question) in [
        (&["queue", "rm", "q"][..], "queue q holds 2 messages."),
        (&["cache", "ns", "rm", "n"], "namespace n holds 1 key."),
    ] {
        // Enter, a no, and Ctrl-D. Each question shows that the data is still there.
        for (typed, expected) in [("\n", 1), ("no\n", 1), ("\x04", 1), ("y\n", 0)] {
            let (code, shown) = on_terminal(&fake, args, typed).await;
            assert_eq!(code, Some(expected), "{args:?} {typed:?}: {shown}");
            assert!(shown.contains(question), "{args:?} {typed:?}: {shown}");
        }
        let (code, shown) = on_terminal(&fake, args, "\n").await;
        assert_eq!(code, Some(1));
        assert!(shown.contains("NOT_FOUND"), "{shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_asked_of_scripts_with_yes_or_about_what_is_empty() {
    let fake = filled().await;
    run(&fake, &["queue", "create", "empty"]).await;
    for args in [
        &["queue", "rm", "empty"][..],
        &["queue", "rm", "q", "--yes"],
    ] {
        let (code, shown) = on_terminal(&fake, args, "\n").await;
        assert_eq!((code, shown.trim()), (Some(0), ""), "{args:?}");
    }
    let removed = run(&fake, &["cache", "ns", "rm", "n"]).await;
    assert_eq!(text(&removed.stdout), "n is removed\n");
}
