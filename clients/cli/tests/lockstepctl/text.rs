//! Text that goes in and comes out: lines as editors save them, errors, and the help.

use lockstep_client::fake::FakeCluster;

use super::{feed, run, text};

#[tokio::test(flavor = "multi_thread")]
async fn lines_are_text_and_other_bodies_are_bytes() {
    let fake = FakeCluster::start(1).await;
    let lines: &[&[u8]] = &[b"a", b" b "];
    let cases: [(&[&str], &[u8], _); 8] = [
        (&[], b"a\n b ", lines),
        (&[], b"\xef\xbb\xbfa\r\n b \r\n\r\n", lines),
        (&[], b"\n \t\na\n\n\xef\xbb\xbf b \n", lines),
        (&[], b"a\r b \r", lines),
        (&[], b"m\xfcller\ra\n", &[b"m\xfcller\ra"]),
        (
            &["--null"],
            b"\xef\xbb\xbfa\r\n\0\0",
            &[b"\xef\xbb\xbfa\r\n", b""],
        ),
        (&[], b"\xff\xfea\0\r\0\n\0", &[]),
        (&[], b"a\0\n\0", &[]),
    ];
    for (at, (options, input, messages)) in cases.into_iter().enumerate() {
        let queue = format!("q{at}");
        run(&fake, &["queue", "create", &queue]).await;
        let args = [&["queue", "publish", queue.as_str()], options].concat();
        let output = feed(&fake, &args, input).await;
        let said = text(&output.stderr);
        assert_eq!(said.contains("UTF-16"), messages.is_empty(), "{at}: {said}");
        assert_eq!(
            output.status.success(),
            !messages.is_empty(),
            "{at}: {said}"
        );
        let state = fake.state();
        let stored = state.queues.by_name[&queue].messages.values();
        let stored: Vec<&[u8]> = stored.map(|one| &*one.message.data).collect();
        assert_eq!(stored, messages, "{at}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_are_one_harmless_line_or_json() {
    let fake = FakeCluster::start(1).await;
    let output = run(&fake, &["queue", "describe", "a\x1b[2J\nb"]).await;
    let said = text(&output.stderr);
    assert!(
        !output.status.success() && !said.trim_end().contains(char::is_control),
        "{said:?}"
    );
    for (args, code) in [
        (&["-o", "json", "queue", "describe", "nosuch"][..], 1),
        (&["queue", "nosuch", "--output=json"], 64),
    ] {
        let output = run(&fake, args).await;
        let said: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{said}");
        assert_eq!(said["error"]["exit_code"], code, "{said}");
        assert_eq!(text(&output.stdout), "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_shorten_and_escape_what_they_repeat() {
    let fake = FakeCluster::start(1).await;
    let word = format!("\u{9b}\u{202e}{}", "x".repeat(100_000));
    for format in ["table", "json"] {
        for args in [&[word.as_str()][..], &["--token-file", &word, "whoami"]] {
            let output = run(&fake, &[&["-o", format], args].concat()).await;
            let said = text(&output.stderr);
            assert!(said.contains("x…x") && said.len() < 5_000, "{said}");
            assert!(!said.contains(['\u{9b}', '\u{202e}']), "{said:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_without_an_end_is_refused_by_its_name() {
    let fake = FakeCluster::start(1).await;
    run(&fake, &["queue", "create", "q"]).await;
    for (command, why) in [
        ("--token-file /dev/zero whoami", "16 MiB"),
        ("--ca /dev/zero whoami", "16 MiB"),
        ("--token-file /dev/zero token access-key", "16 MiB"),
        ("token new a --add-to /dev/zero", "16 MiB"),
        ("backup verify - --encryption-key-file /dev/zero", "16 MiB"),
        ("backup restore /dev/zero", "not a Lockstep backup"),
        ("queue publish q --file /dev/zero", "1 MiB"),
    ] {
        let output = run(&fake, &command.split(' ').collect::<Vec<_>>()).await;
        let said = text(&output.stderr);
        let is_named = said.contains("/dev/zero") && said.contains(why);
        assert!(is_named && !output.status.success(), "{command}: {said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_help_lists_a_commands_own_options_first() {
    let fake = FakeCluster::start(1).await;
    let help = text(&run(&fake, &["queue", "publish", "--help"]).await.stdout);
    let (own, global) = help.split_once("Global options:").unwrap();
    assert!(
        own.contains("--priority") && !own.contains("--endpoints"),
        "{help}"
    );
    assert!(
        global.contains("--endpoints") && !global.contains("--priority"),
        "{help}"
    );
}
