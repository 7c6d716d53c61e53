//! The API server's side of the world. It speaks HTTP, so that the operator's client is the one that the program builds.

use std::{net::Ipv4Addr, sync::Arc};

use axum::{Router, body::Body, extract::Request, response::Response, serve::ListenerExt as _};
use http::Method;
use kube::{Client, Config};
use serde_json::{Value, json};

use super::world::{Refused, Shared, World};

/// A client of a new server, which lives as long as the test's runtime.
pub(crate) fn client(world: &Shared) -> Client {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    let listener = listener.tap_io(|stream| stream.set_nodelay(true).unwrap());
    let world = Arc::clone(world);
    let routes = Router::new().fallback(move |request| answer(Arc::clone(&world), request));
    tokio::spawn(axum::serve(listener, routes).into_future());
    lockstep_operator::kubernetes::client(Config::new(url.parse().unwrap())).unwrap()
}

/// Answers a request by the world; never, if the operator was killed after the request.
async fn answer(world: Shared, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX)
        .await
        .unwrap_or_default();
    let body: Value = serde_json::from_slice(&body).unwrap_or(Value::Null);
    let query = head.uri.query().unwrap_or_default();
    let (answer, is_killed) = {
        let mut world = world.lock();
        let answer = handle(&mut world, &head.method, head.uri.path(), query, &body);
        (answer, world.is_killed())
    };
    if is_killed {
        std::future::pending::<()>().await;
    }
    let (code, body) = match answer {
        Ok(object) => (200, object),
        Err(refused) => (refused.code(), status(&refused)),
    };
    Response::builder()
        .status(code)
        .body(Body::from(body.to_string()))
        .unwrap()
}

fn status(refused: &Refused) -> Value {
    let (code, reason) = (refused.code(), format!("{refused:?}"));
    let causes = match refused {
        Refused::Ending => {
            json!([{"reason": "NamespaceTerminating", "field": "metadata.namespace"}])
        }
        Refused::NotFound
        | Refused::Forbidden
        | Refused::Conflict
        | Refused::TooManyRequests
        | Refused::Invalid
        | Refused::Broken => json!([]),
    };
    json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": reason,
        "reason": reason, "code": code, "details": {"causes": causes}})
}

fn handle(
    world: &mut World,
    method: &Method,
    path: &str,
    query: &str,
    body: &Value,
) -> Result<Value, Refused> {
    // Tests plant the events that are asked for by unique id.
    if path.contains("/events") && !query.contains("involvedObject.uid") {
        return Ok(match method.as_str() {
            "GET" => {
                json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": world.creation_failures()})
            }
            _ => body.clone(),
        });
    }
    if let Some(("GET", name)) = path
        .strip_prefix("/api/v1/nodes/")
        .map(|name| (method.as_str(), name))
    {
        return Ok(world.machine(name));
    }
    if path == "/api/v1/nodes" {
        let machines = (0..world.machines).map(|at| world.machine(&format!("machine-{at}")));
        let items: Vec<Value> = machines.collect();
        return Ok(json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": items}));
    }
    // .../namespaces/NAMESPACE/PLURAL[/NAME[/PART]]
    let (_, inner) = path.split_once("/namespaces/").unwrap();
    if !inner.contains('/') {
        return world.get("namespaces", inner);
    }
    let parts: Vec<&str> = inner.split('/').skip(1).collect();
    match (method.as_str(), parts.as_slice()) {
        ("GET", [plural, ..]) if world.is_hidden(plural) => Err(Refused::Broken),
        ("GET", [plural]) => {
            let mut items = world.list(plural);
            world.listed(plural);
            items.retain(|object| is_selected(object, query));
            Ok(json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": items}))
        }
        ("GET", [plural, name]) => world.get(plural, name),
        ("PATCH", [plural, name]) => {
            let is_apply = query.contains("force=true");
            let is_whole = is_apply
                && query
                    .split('&')
                    .any(|pair| pair == "fieldManager=lockstep-operator");
            world.patch(plural, name, body, is_apply, is_whole)
        }
        ("PATCH", [plural, name, "status"]) => world.patch_status(plural, name, body),
        ("POST", ["pods", name, "eviction"]) => {
            let options = &body["deleteOptions"];
            let is_trial = options["dryRun"] == json!(["All"]);
            world.evict(name, options.get("preconditions"), is_trial)?;
            Ok(deleted())
        }
        ("POST", [plural]) => {
            let name = body["metadata"]["name"].as_str().unwrap();
            if world.get(plural, name).is_ok() {
                return Err(Refused::Conflict);
            }
            let mut made = body.clone();
            made["metadata"]["namespace"] = json!("default");
            made["metadata"]["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
            world.patch(plural, name, &made, true, false)
        }
        ("DELETE", [plural, name]) => {
            world.delete(plural, name, body.get("preconditions"))?;
            Ok(deleted())
        }
        other => {
            world.report_harm(format!("the operator asks for {other:?}"));
            Err(Refused::Broken)
        }
    }
}

fn deleted() -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 200})
}

/// True if an object has all labels by which a request selects.
fn is_selected(object: &Value, query: &str) -> bool {
    let Some((_, selector)) = query.split_once("labelSelector=") else {
        return true;
    };
    let selector = selector.split('&').next().unwrap();
    let selector = selector.replace("%2F", "/").replace("%3D", "=");
    let mut labels = selector
        .split("%2C")
        .map(|label| label.split_once('=').unwrap());
    labels.all(|(name, value)| object["metadata"]["labels"][name] == value)
}
