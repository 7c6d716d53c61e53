//! Mistakes are reported together, each with its key; valid settings work from every source.

use super::{ConfigError, Flags, LogFormat, Raw, load};

fn flags() -> Flags {
    Flags {
        peer_listen: Some("127.0.0.1:9001".into()),
        initial_nodes: Some("127.0.0.1:9003, 127.0.0.1:9001,127.0.0.1:9002".into()),
        ..Flags::default()
    }
}

#[test]
fn flags_are_stronger_than_the_file_and_lists_may_have_commas() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        file.path(),
        "name = \"from-file\"\nzone = \"a\"\nlog_format = \"json\"\ndial = [\"127.0.0.1:9002=127.0.0.1:1\"]\n",
    )
    .unwrap();
    let config = load(&Flags {
        config: Some(file.path().to_owned()),
        name: Some("from-flag".into()),
        ..flags()
    })
    .unwrap();
    assert_eq!(config.name, "from-flag");
    assert_eq!(config.zone, "a");
    assert_eq!(config.log_format, LogFormat::Json);
    assert_eq!(config.peer_advertise, "127.0.0.1:9001");
    assert_eq!(
        config.initial_nodes,
        ["127.0.0.1:9001", "127.0.0.1:9002", "127.0.0.1:9003"]
    );
    assert_eq!(config.dial["127.0.0.1:9002"], "127.0.0.1:1");
}

#[test]
fn the_documented_examples_are_valid() {
    let root = std::path::absolute("..").unwrap();
    let examples = lockstep_tidy::examples(&root).unwrap();
    let checked = examples.iter().filter(|example| {
        example.language == "toml" && example.tag == Some(lockstep_tidy::Tag::Check)
    });
    let mut found = 0;
    for example in checked {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), &example.text).unwrap();
        let config = load(&Flags {
            config: Some(file.path().to_owned()),
            ..Flags::default()
        });
        let place = format!("{}:{}", example.document, example.line);
        assert!(config.is_ok(), "{place}: {config:?}");
        found += 1;
    }
    assert!(found > 0, "no examples were found");
}

#[test]
fn every_problem_is_reported_with_its_key() {
    let error = load(&Flags {
        client_listen: Some("nonsense".into()),
        http_listen: Some("0.0.0.0:1".into()),
        peer_advertise: Some("nohost".into()),
        initial_nodes: Some("nohost".into()),
        replace_lost_after_seconds: Some(1),
        replication_factor: Some(2),
        shards: Some(0),
        lock_shards: Some(1),
        heartbeat_ms: Some(1_400),
        dial: Some("x".into()),
        log_format: Some("xml".into()),
        ..flags()
    })
    .unwrap_err();
    let ConfigError::Invalid(problems) = error else {
        panic!("{error}");
    };
    let mut keys: Vec<_> = problems.iter().map(|problem| problem.key).collect();
    keys.sort_unstable();
    keys.dedup();
    assert_eq!(
        keys,
        [
            "client_listen",
            "dial",
            "heartbeat_ms",
            "initial_nodes",
            "lock_shards",
            "log_format",
            "peer_advertise",
            "replace_lost_after_seconds",
            "replication_factor",
            "shards"
        ]
    );
}

#[test]
fn front_ends_are_off_until_set_and_need_ports_of_their_own() {
    let ports = |sqs: Option<&str>, redis: Option<&str>| {
        let config = load(&Flags {
            sqs_listen: sqs.map(str::to_owned),
            redis_listen: redis.map(str::to_owned),
            ..flags()
        });
        let config = config.map_err(|error| error.to_string())?;
        Ok::<_, String>([config.sqs_listen, config.redis_listen].map(|at| Some(at?.port())))
    };
    assert_eq!(ports(None, None), Ok([None, None]));
    let both = ports(Some("0.0.0.0:7403"), Some("127.0.0.2:7400"));
    assert_eq!(both, Ok([Some(7403), Some(7400)]));
    let error = ports(Some("0.0.0.0:7400"), Some("6379")).unwrap_err();
    assert!(error.contains("client_listen has that port"), "{error}");
    assert!(error.contains("redis_listen: is \"6379\""), "{error}");
}

#[test]
fn a_founder_beyond_loopback_needs_tls_and_users_or_its_owners_word() {
    let may_found = |flags: Flags| load(&flags).unwrap().may_found().is_ok();
    let at = |address: &str| Flags {
        redis_listen: Some(address.to_owned()),
        ..flags()
    };
    for address in ["127.0.0.2:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
        assert!(may_found(at(address)), "{address}");
    }
    for address in ["0.0.0.0:1", "[::]:1", "192.0.2.1:1"] {
        for (tls, auth, mode, insecure, expected) in [
            (false, false, "require", false, false),
            (true, false, "require", false, false),
            (false, true, "require", false, false),
            (true, true, "accept", false, false),
            (true, true, "prefer", false, false),
            (true, true, "mesh", false, true),
            (true, true, "require", false, true),
            (false, false, "require", true, true),
        ] {
            let flags = Flags {
                tls_dir: tls.then(|| "tls".into()),
                auth_dir: auth.then(|| "auth".into()),
                tls_mode: Some(mode.to_owned()),
                insecure: Some(insecure),
                ..at(address)
            };
            assert_eq!(may_found(flags), expected, "{address} {tls} {auth} {mode}");
        }
    }
}

#[test]
fn addresses_are_told_what_is_wrong_with_them() {
    let told = |address: &str| {
        let flags = Flags {
            client_advertise: Some(address.into()),
            ..flags()
        };
        load(&flags).map_err(|error| error.to_string())
    };
    for (address, hint) in [
        ("::1:7400", "brackets"),
        ("http://node-1:7400", "scheme"),
        ("node 1:7400", "HOST:PORT"),
        ("node-1:0", "HOST:PORT"),
        (":7400", "HOST:PORT"),
    ] {
        let error = told(address).unwrap_err();
        assert!(error.contains(hint), "{address}: {error}");
    }
    for address in ["[::1]:7400", "node-1:7400", "10.0.0.1:7400"] {
        assert_eq!(told(address).unwrap().client_advertise, address);
    }
}

#[test]
fn an_unknown_key_in_the_file_is_an_error_that_names_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "shrads = 3\n").unwrap();
    let error = load(&Flags {
        config: Some(file.path().to_owned()),
        ..flags()
    })
    .unwrap_err();
    assert!(error.to_string().contains("shrads"), "{error}");
}

#[test]
fn placeholders_name_this_machine_and_are_looked_up_only_where_they_are() {
    let raw = Raw {
        name: "{host}".into(),
        data_dir: "/data/{host}".into(),
        peer_advertise: Some("{host}:7401".into()),
        initial_nodes: vec!["{host-stem}1:7401".into(), "{host-stem}2:7401".into()],
        ..Raw::default()
    };
    let named = raw.name_host(|| Ok("lockstep-node-12".into())).unwrap();
    assert_eq!(named.name, "lockstep-node-12");
    assert_eq!(named.data_dir.to_str(), Some("/data/lockstep-node-12"));
    assert_eq!(
        named.peer_advertise.as_deref(),
        Some("lockstep-node-12:7401")
    );
    assert_eq!(
        named.initial_nodes,
        ["lockstep-node-1:7401", "lockstep-node-2:7401"]
    );
    Raw::default()
        .name_host(|| panic!("nothing asks for a name"))
        .unwrap();
}

#[test]
fn a_wrong_file_is_refused_in_a_few_harmless_lines() {
    let refusal = |path: &std::path::Path| {
        let config = Some(path.to_owned());
        let words = load(&Flags { config, ..flags() }).unwrap_err().to_string();
        assert!(words.contains(path.file_name().unwrap().to_str().unwrap()));
        words
    };
    assert!(refusal("/dev/zero".as_ref()).contains("limit of 1 MiB"));
    let long = "secret".repeat(30_000);
    let many: Vec<_> = (0..10_000).map(|at| format!("key{at} = 1")).collect();
    for (content, lines, words) in [
        (long.clone(), 2, "line 1, column"),
        (format!("{long} = 1"), 2, "secret"),
        (
            r#""a\u001b\n\u009b\u202e" = 1"#.to_owned(),
            2,
            r"a\u{1b}\n\u{9b}\u{202e}",
        ),
        (many.join("\n"), 21, "key0"),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), &content).unwrap();
        let said = refusal(file.path());
        assert_eq!(said.lines().count(), lines, "{said}");
        assert!(said.contains(words), "{said}");
        assert_eq!(said.contains("secret"), words.contains("secret"), "{said}");
        for line in said.lines() {
            assert!(line.len() < 5_000 && !line.contains(lockstep_model::text::is_control));
        }
    }
}
