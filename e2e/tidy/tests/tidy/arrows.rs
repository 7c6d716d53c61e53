//! Which rooms of a crate may use which.
//!
//! A room is a folder or file of `src`, named by its path; a module belongs to the room with the longest
//! name that its own path begins with. The layers of a crate are written here from the ground up: a
//! module may use its own room, and rooms of lower layers. So no two rooms can ever need each other, and
//! each can be read, tested and changed knowing only those below it.

use std::collections::BTreeSet;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use super::{Source, conclude, sources, tokens};

/// The rooms of a crate, in layers.
struct Crate {
    src: &'static str,
    /// From the ground up. A room of several folders or files names them all: `one + other`.
    layers: &'static [&'static [&'static str]],
}

const MODEL: Crate = Crate {
    src: "libs/model/src/",
    layers: &[
        &["codec"],
        &["types"],
        &["collections"],
        // Queues and the cache need nothing of sessions.
        &["session", "queue", "cache"],
        &["session/kernel", "topic"],
        // Locks, and the meta shard: what is spoken of, what is answered, what is asked, and the state.
        &[
            "locks/mode",
            "locks/schedule",
            "meta/accounts",
            "meta/declared",
            "meta/move_tasks",
            "meta/notifications",
            "meta/quotas",
            "meta/record",
            "meta/requests",
            "meta/schedules",
            "meta/certificates",
        ],
        &["locks/record", "locks/deadlock", "meta/reply"],
        &["locks/reply", "meta/register"],
        &[
            "locks/query",
            "locks/change",
            "meta/queues",
            "meta/namespaces",
        ],
        &["locks/command", "meta/backup", "meta/query"],
        &["meta/command", "meta/placement"],
        &["locks", "meta"],
        // Dispatch.
        &["shard/query", "shard/reply"],
        &["shard/command", "shard/outcome"],
        &["shard/applied", "shard/chase"],
        &["shard"],
        &["shard/machine"],
        &["shard/snapshot"],
    ],
};

const NODE: Crate = Crate {
    src: "node/src/",
    // The twelve rooms, each with the layers inside it.
    layers: &[
        &["build_info"],
        &["telemetry"],
        &["process/text_file"],
        &["process"],
        &["error"],
        &["raft"],
        // The disk.
        &[
            "storage/migration/first_entries",
            "storage/migration/legacy_marks",
        ],
        &["storage"],
        &["storage/identity"],
        &["storage/migration"],
        &["storage/outdated", "storage/recover"],
        // Connections.
        &["net", "net/transport"],
        &["net/framing", "net/peer"],
        &["auth"],
        &["replica"],
        // Who leads what: the router, then what asks shards through it.
        &["cluster/health", "cluster/placement_progress"],
        &["cluster/router"],
        &["cluster/comparison/copied", "cluster/election_round"],
        &["cluster/replication"],
        &["cluster"],
        &["cluster/formation", "cluster/placement"],
        // The operations.
        &["service/broker"],
        &[
            "service/cache/coherence",
            "service/calendar",
            "service/connected",
            "service/declared",
            "service/drain",
            "service/propagate",
            "service/readable",
            "service/recent_map",
            "service/recorder",
            "service/rights",
        ],
        &["service/redis"],
        &["service/cache/program/task"],
        &["service/cache/program/queue"],
        &["service/context"],
        &["service/deduplication"],
        &["service/operation"],
        &["service/cache", "service/locks", "service/queues"],
        &["service/accounts", "service/expiry", "service/schedules"],
        &["service/admin", "service/diagnostics"],
        &["service"],
        // The protocols.
        &["frontend/buffered"],
        &[
            "frontend/grpc",
            "frontend/http/gateway",
            "frontend/peer",
            "frontend/redis",
        ],
        &["frontend/http/console"],
        &["frontend/http"],
        &["frontend"],
        &["server/replica_host"],
        &["server"],
        &["program"],
    ],
};

const CLIENT: Crate = Crate {
    src: "clients/rust/src/",
    layers: &[
        &["task_context"],
        &[
            "address",
            "config",
            "labels",
            "lease_time",
            "millis",
            "locks/mode",
            "status",
            "trace",
        ],
        &["backoff", "deadline", "outage", "security", "locks/view"],
        &["locks/deadlock", "error"],
        &["channels"],
        &["backup", "placement", "trunk"],
        &["cluster"],
        // A client has the stream of its cache.
        &["cache_pipe"],
        &["client"],
        // The services.
        &["session"],
        &["accounts", "queues", "locks/watch", "locks/task_owner"],
        &["locks/active_hold"],
        &["locks/acquire"],
        &["locks/default_session"],
        &[
            "locks/barrier",
            "locks/election",
            "locks/guard",
            "locks/semaphore",
        ],
        &["locks"],
        // The cache loads under a lock.
        &["cache"],
        // For tests; uses nothing of the client.
        &["fake"],
    ],
};

const CLI: Crate = Crate {
    src: "clients/cli/src/",
    layers: &[
        &["backup_file"],
        &["boot_time", "exit", "new_file", "progress", "row", "span"],
        &["environment", "text_file"],
        &["args"],
        &["output"],
        &["refresh", "sdk_log", "supervisor", "table"],
        &["child"],
        &["command"],
    ],
};

const HARNESS: Crate = Crate {
    src: "e2e/harness/src/",
    layers: &[
        &["progress", "resolver", "violation"],
        &["console", "credentials", "figure", "link", "poll"],
        &["channel", "cluster"],
        &["balancer", "redis", "sqs"],
        &["queues"],
    ],
};

const DRILL: Crate = Crate {
    src: "e2e/drill/src/",
    layers: &[
        &["gaps", "history", "model_based"],
        &["linear", "resource"],
        &["caches", "checker"],
        &["load"],
        &["drill"],
    ],
};

const BENCH: Crate = Crate {
    src: "e2e/bench/src/",
    layers: &[
        &["counters", "load", "program", "report", "scrape", "usage"],
        &["servers"],
        &["peer", "resp"],
        &["scenario"],
        &["workload"],
        &["bench"],
        &["quantity"],
        &["picture"],
        &["cache", "herd", "queues", "redis_port"],
        &["sqs", "state", "table"],
    ],
};

const OPERATOR: Crate = Crate {
    src: "operator/src/",
    layers: &[
        &["crd"],
        &[
            "controllers/cluster/identity + controllers/cluster/observed",
            "amount",
            "controller/pace",
            "controller/secret_poll",
            "controllers/cluster/ports",
            "events",
            "finalizer",
            "health",
            "kubernetes",
            "lease",
            "managed_fields",
            "metrics",
            "pod_status",
            "secret",
            "served",
            "telemetry",
        ],
        &[
            "controllers/cluster/memory",
            "http",
            "limit_range",
            "members",
            "token",
            "transfer",
        ],
        &["job", "sentinel"],
        &["context"],
        &["controllers/cluster"],
        &["controllers/external"],
        &[
            "controllers/backup",
            "controllers/cache",
            "controllers/queue",
            "controllers/schedule",
            "controllers/user",
        ],
        &["controllers"],
        &["controller"],
        &["run"],
    ],
};

const CHECK: Crate = Crate {
    src: "e2e/check/src/",
    layers: &[
        &["piece", "run"],
        &["cache", "group", "locks", "near", "read_lease", "queue"],
    ],
};

const SIM: Crate = Crate {
    src: "e2e/sim/src/",
    layers: &[
        &["random"],
        &["os"],
        &["leases", "outages"],
        &["crash_image", "damage", "plan", "report"],
        &["campaign", "cluster"],
        &["admin"],
        &["faults", "loads"],
        &["run"],
    ],
};

const CRATES: &[Crate] = &[
    MODEL, NODE, CLIENT, CLI, HARNESS, DRILL, BENCH, OPERATOR, CHECK, SIM,
];

/// A path that some module names.
struct Use {
    path: Vec<String>,
    line: usize,
}

#[test]
fn arrows_between_rooms_go_down() {
    let sources = sources();
    let mut complaints = Vec::new();
    for one in CRATES {
        let inside: Vec<(String, &Source)> = sources
            .iter()
            .filter(|source| !source.is_test())
            .filter_map(|source| Some((module(source, one.src)?, source)))
            .collect();
        let modules: BTreeSet<&str> = inside.iter().map(|(module, _)| module.as_str()).collect();
        complaints.extend(one.unknown(&modules));
        for (module, source) in &inside {
            complaints.extend(one.wrong_arrows(module, source, &modules));
        }
    }
    conclude(&complaints);
}

impl Crate {
    /// The room that a module belongs to, and its layer.
    fn room_of(&self, module: &str) -> Option<(usize, &'static str)> {
        let rooms = self.layers.iter().enumerate();
        let rooms = rooms.flat_map(|(layer, rooms)| rooms.iter().map(move |room| (layer, *room)));
        let paths =
            rooms.flat_map(|(layer, room)| paths(room).map(move |path| (layer, room, path)));
        let of = paths.filter(|(_, _, path)| is_in(module, path));
        let of = of.max_by_key(|(_, _, path)| path.len());
        of.map(|(layer, room, _)| (layer, room))
    }

    /// Modules without a room, and rooms without a module.
    fn unknown(&self, modules: &BTreeSet<&str>) -> Vec<String> {
        let homeless = modules
            .iter()
            .filter(|module| self.room_of(module).is_none());
        let homeless = homeless.map(|module| {
            format!(
                "{}{module}.rs: belongs to no room: add one to its layers",
                self.src
            )
        });
        let paths = self
            .layers
            .iter()
            .copied()
            .flatten()
            .flat_map(|room| paths(room));
        let empty = paths.filter(|path| !modules.iter().any(|module| is_in(module, path)));
        let empty = empty.map(|room| format!("{}{room}: there is no such room", self.src));
        homeless.chain(empty).collect()
    }

    fn wrong_arrows(&self, module: &str, source: &Source, modules: &BTreeSet<&str>) -> Vec<String> {
        let Some((layer, room)) = self.room_of(module) else {
            return Vec::new();
        };
        let mut wrong = Vec::new();
        for Use { path, line } in uses(tokens(source.production()), module) {
            let Some(used) = resolve(&path, modules) else {
                continue;
            };
            let Some((of, other)) = self.room_of(used) else {
                continue;
            };
            if other != room && of >= layer {
                wrong.push(format!(
                    "{}:{line}: `{room}` uses `{other}`, which is not below it",
                    source.path
                ));
            }
        }
        wrong
    }
}

/// The path of a module inside its crate; none for the roots of a crate and its programs, and for other
/// crates' files.
fn module(source: &Source, src: &str) -> Option<String> {
    let path = source.path.strip_prefix(src)?.strip_suffix(".rs")?;
    let is_root = matches!(path, "lib" | "main") || path.starts_with("bin/");
    (!is_root).then(|| path.to_owned())
}

/// The folders and files of a room.
fn paths(room: &'static str) -> impl Iterator<Item = &'static str> {
    room.split(" + ")
}

fn is_in(module: &str, room: &str) -> bool {
    let rest = module.strip_prefix(room);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The module that a path leads into: the longest that it begins with.
fn resolve<'a>(path: &[String], modules: &BTreeSet<&'a str>) -> Option<&'a str> {
    (1..=path.len()).rev().find_map(|length| {
        let name = path.get(..length)?.join("/");
        modules.get(name.as_str()).copied()
    })
}

/// All paths inside the crate that a module names, from the crate's root.
fn uses(stream: TokenStream, module: &str) -> Vec<Use> {
    let own: Vec<String> = module.split('/').map(str::to_owned).collect();
    let tokens: Vec<TokenTree> = stream.into_iter().collect();
    let mut found = Vec::new();
    let mut rest = tokens.as_slice();
    while let Some((token, after)) = rest.split_first() {
        if let TokenTree::Ident(word) = token
            && ["crate", "super", "self"].iter().any(|head| word == head)
            && after_colons(after).is_some()
        {
            rest = tree(rest, own.clone(), &mut found);
            continue;
        }
        if let TokenTree::Group(group) = token {
            found.extend(uses(group.stream(), module));
        }
        rest = after;
    }
    found
}

/// What follows a leading `::`.
fn after_colons(tokens: &[TokenTree]) -> Option<&[TokenTree]> {
    let (colons, rest) = tokens.split_at_checked(2)?;
    let are_colons = colons.iter().all(|token| is_sign(token, ':'));
    are_colons.then_some(rest)
}

fn is_sign(token: &TokenTree, sign: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == sign)
}

/// Reads a path, or a tree of them, that continues `path`; gives what follows.
fn tree<'a>(
    tokens: &'a [TokenTree],
    mut path: Vec<String>,
    found: &mut Vec<Use>,
) -> &'a [TokenTree] {
    let Some((token, rest)) = tokens.split_first() else {
        return tokens;
    };
    if let TokenTree::Group(group) = token
        && group.delimiter() == Delimiter::Brace
    {
        let inside: Vec<TokenTree> = group.stream().into_iter().collect();
        for branch in inside.split(|token| is_sign(token, ',')) {
            tree(branch, path.clone(), found);
        }
        return rest;
    }
    match token.to_string().as_str() {
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        "self" => {}
        word => path.push(word.to_owned()),
    }
    if let Some(rest) = after_colons(rest) {
        return tree(rest, path, found);
    }
    let line = token.span().start().line;
    found.push(Use { path, line });
    rest
}

#[test]
fn paths_are_found_in_imports_types_and_macros() {
    let code = "
        use crate::{a::{self, B as C}, d::*};
        struct E { f: super::g::H } // crate::comment
        fn i() { j!(self::k::<crate::l::M>(), \"crate::text\"); }
    ";
    let found: Vec<String> = uses(tokens(code), "x/y")
        .iter()
        .map(|Use { path, line }| format!("{line} {}", path.join("/")))
        .collect();
    let expected = ["2 a", "2 a/B", "2 d/*", "3 x/g/H", "4 x/y/k/<", "4 l/M"];
    assert_eq!(found, expected);
}
