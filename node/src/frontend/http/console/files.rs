//! The console's pages: files of `node/console/pages`, which are part of this program.
//!
//! Invariant: what is served was there when the program was built; no path leads to a disk.

use axum::{
    Router as Routes,
    extract::Path,
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
    routing::get,
};

/// A file.
struct File {
    /// Below `/console/`.
    path: &'static str,
    bytes: &'static [u8],
}

macro_rules! files {
    ($($path:literal),* $(,)?) => {
        &[$(File {
            path: $path,
            bytes: include_bytes!(concat!("../../../../console/pages/", $path)),
        }),*]
    };
}

/// All of them; a test compares with the folder.
const FILES: &[File] = files![
    "access.js",
    "act.js",
    "app.js",
    "cache.js",
    "cache_actions.js",
    "calls.js",
    "changes.js",
    "chart.js",
    "cluster.js",
    "collection.js",
    "deadlocks.js",
    "diagnostics.js",
    "elements.js",
    "groups.js",
    "health.js",
    "history.js",
    "holders.js",
    "icon.svg",
    "index.html",
    "jobs.js",
    "key.js",
    "keys.js",
    "live.js",
    "locks.js",
    "memory.js",
    "messages.js",
    "namespace.js",
    "overview.js",
    "publish.js",
    "queue.js",
    "queue_actions.js",
    "queues.js",
    "quotas.js",
    "route.js",
    "schedules.js",
    "security.js",
    "sessions.js",
    "settings.js",
    "signin.js",
    "status.js",
    "style.css",
    "topics.js",
    "value.js",
    "vendor/LICENSES.txt",
    "vendor/hooks.js",
    "vendor/htm.js",
    "vendor/preact.js",
    "vendor/uplot.css",
    "vendor/uplot.js",
    "view.js",
    "words.js",
];

/// What `/` shows.
const FIRST: &str = "index.html";

pub(super) fn routes() -> Routes {
    Routes::new().route("/", get(async || answer(FIRST))).route(
        "/console/{*path}",
        get(async |Path(path): Path<String>| answer(&path)),
    )
}

fn answer(path: &str) -> Response {
    let Some(file) = FILES.iter().find(|file| file.path == path) else {
        let words = "not found: the console is at /\n";
        return (StatusCode::NOT_FOUND, words).into_response();
    };
    let headers = [
        (header::CONTENT_TYPE, kind(path)),
        // Another version of the node has other files under the same names.
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, file.bytes).into_response()
}

fn kind(path: &str) -> &'static str {
    match path.rsplit_once('.') {
        Some((_, "html")) => "text/html; charset=utf-8",
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "js")) => "text/javascript; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml",
        Some(_) | None => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs, path::PathBuf};

    use super::*;

    #[test]
    fn every_file_of_the_folder_is_served() {
        let pages = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap());
        let pages = pages.parent().unwrap().join("node/console/pages");
        let mut folders = vec![pages.clone()];
        let mut found = BTreeSet::new();
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                } else {
                    let path = path.strip_prefix(&pages).unwrap();
                    found.insert(path.to_str().unwrap().to_owned());
                }
            }
        }
        let served: BTreeSet<_> = FILES.iter().map(|file| file.path.to_owned()).collect();
        assert_eq!(found, served);
        assert_eq!(answer(FIRST).status(), StatusCode::OK);
        assert_eq!(answer("../Cargo.toml").status(), StatusCode::NOT_FOUND);
    }
}
