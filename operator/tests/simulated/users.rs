//! Users, their Secrets, and tenants. This world keeps all namespaces' objects together.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use lockstep_envelope::AccessKeyId;
use lockstep_operator::crd::v1alpha1::{SyncCache, SyncQueue, SyncUser};
use lockstep_proto::auth::v1::{
    self as pb,
    auth_service_server::{AuthService, AuthServiceServer},
};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tonic::{Request, Response, Status};

use crate::{objects::condition, queues::settle_held, settle, tls::secured, world::Shared};

/// By name.
pub(crate) type Users = BTreeMap<String, pb::User>;
type Answer<T> = Result<Response<T>, Status>;

pub(crate) struct Door(Shared);

pub(crate) fn service(world: Shared) -> AuthServiceServer<Door> {
    AuthServiceServer::new(Door(world))
}

pub(crate) fn token(sha256: &[u8]) -> pb::Token {
    let id = u64::from_be_bytes(sha256[..8].try_into().unwrap());
    pb::Token {
        id: format!("{id:016x}"),
        expires_at_ms: 0,
    }
}

impl Door {
    fn change<T: Default>(
        &self,
        name: &str,
        manager: &str,
        change: impl FnOnce(&mut pb::User),
    ) -> Answer<T> {
        let mut world = self.0.lock();
        let new = pb::User {
            name: name.to_owned(),
            manager: manager.to_owned(),
            ..pb::User::default()
        };
        let user = world.users.entry(name.to_owned()).or_insert(new);
        if user.manager != manager {
            return Err(Status::failed_precondition("MANAGED"));
        }
        change(user);
        world.changed();
        Ok(Response::new(T::default()))
    }
}

#[tonic::async_trait]
impl AuthService for Door {
    async fn get_user(&self, request: Request<pb::GetUserRequest>) -> Answer<pb::GetUserResponse> {
        let asked = request.into_inner();
        let user = self.0.lock().users.get(&asked.name).cloned();
        let user = Some(user.ok_or_else(|| Status::not_found("no such user"))?);
        Ok(Response::new(pb::GetUserResponse { user }))
    }

    async fn put_user(&self, request: Request<pb::PutUserRequest>) -> Answer<pb::PutUserResponse> {
        let asked = request.into_inner();
        self.change(&asked.name, &asked.manager, |user| user.rules = asked.rules)
    }

    async fn add_token(
        &self,
        request: Request<pb::AddTokenRequest>,
    ) -> Answer<pb::AddTokenResponse> {
        let asked = request.into_inner();
        let has_it = |user: &pb::User| {
            user.name != asked.user && user.tokens.contains(&token(&asked.sha256))
        };
        if self.0.lock().users.values().any(has_it) {
            return Err(Status::invalid_argument("another user's token"));
        }
        self.change(&asked.user, &asked.manager, |user| {
            user.tokens.push(token(&asked.sha256));
        })
    }

    async fn revoke_token(
        &self,
        request: Request<pb::RevokeTokenRequest>,
    ) -> Answer<pb::RevokeTokenResponse> {
        let asked = request.into_inner();
        self.change(&asked.user, &asked.manager, |user| {
            user.tokens.retain(|token| token.id != asked.id);
        })
    }

    async fn delete_user(
        &self,
        request: Request<pb::DeleteUserRequest>,
    ) -> Answer<pb::DeleteUserResponse> {
        let asked = request.into_inner();
        let answer = self.change(&asked.name, &asked.manager, |_| {})?;
        self.0.lock().users.remove(&asked.name);
        Ok(answer)
    }

    async fn put_quota(
        &self,
        request: Request<pb::PutQuotaRequest>,
    ) -> Answer<pb::PutQuotaResponse> {
        let asked = request.into_inner();
        let mut world = self.0.lock();
        let quota = (asked.memory_bytes, asked.manager);
        world.quotas.insert(asked.tenant, quota);
        world.changed();
        Ok(Response::new(pb::PutQuotaResponse {}))
    }

    async fn delete_quota(
        &self,
        request: Request<pb::DeleteQuotaRequest>,
    ) -> Answer<pb::DeleteQuotaResponse> {
        let mut world = self.0.lock();
        world.quotas.remove(&request.get_ref().tenant);
        world.changed();
        Ok(Response::new(pb::DeleteQuotaResponse {}))
    }

    async fn list_quotas(
        &self,
        _: Request<pb::ListQuotasRequest>,
    ) -> Answer<pb::ListQuotasResponse> {
        let quotas = self.0.lock().quotas.clone().into_iter();
        let quotas = quotas.map(|(tenant, (memory_bytes, manager))| pb::Quota {
            tenant,
            memory_bytes,
            manager,
            used_memory_bytes: None,
        });
        Ok(Response::new(pb::ListQuotasResponse {
            quotas: quotas.collect(),
        }))
    }

    async fn who_am_i(&self, _: Request<pb::WhoAmIRequest>) -> Answer<pb::WhoAmIResponse> {
        Err(Status::unimplemented("unused"))
    }

    async fn list_users(&self, _: Request<pb::ListUsersRequest>) -> Answer<pb::ListUsersResponse> {
        let users = self.0.lock().users.values().cloned().collect();
        Ok(Response::new(pb::ListUsersResponse { users }))
    }

    async fn export_tokens(
        &self,
        _: Request<pb::ExportTokensRequest>,
    ) -> Answer<pb::ExportTokensResponse> {
        Err(Status::unimplemented("unused"))
    }

    async fn put_role(&self, _: Request<pb::PutRoleRequest>) -> Answer<pb::PutRoleResponse> {
        Err(Status::unimplemented("unused"))
    }

    async fn delete_role(
        &self,
        _: Request<pb::DeleteRoleRequest>,
    ) -> Answer<pb::DeleteRoleResponse> {
        Err(Status::unimplemented("unused"))
    }

    async fn list_roles(&self, _: Request<pb::ListRolesRequest>) -> Answer<pb::ListRolesResponse> {
        Err(Status::unimplemented("unused"))
    }
}

/// Applies the object `web` of a namespace, and gives its reason once it has settled.
pub(crate) async fn apply(
    world: &Shared,
    client: &Client,
    plural: &str,
    namespace: &str,
    mut spec: Value,
) -> String {
    spec["clusterRef"] = json!({"name": "demo", "namespace": "default"});
    let object = json!({"metadata": {"name": "web", "namespace": namespace}});
    let before = world.lock().get(plural, "web");
    let mut planted = before.unwrap_or(object);
    planted["spec"] = spec;
    planted["metadata"]["uid"] = json!("web");
    world.lock().plant(&format!("{plural}/web"), planted);
    match plural {
        "syncqueues" => settle_held::<SyncQueue>(world, client, "web").await,
        "synccaches" => settle_held::<SyncCache>(world, client, "web").await,
        _ => settle_held::<SyncUser>(world, client, "web").await,
    }
    let found = world.lock().get(plural, "web").unwrap();
    condition(&found, "Ready").unwrap()[1].to_owned()
}

fn may(service: &str, prefix: &str, verb: &str) -> Value {
    json!({"permissions": [{"service": service, "prefix": prefix, "verbs": ["read", verb]}]})
}

pub(crate) fn entry(world: &Shared, secret: &str, name: &str) -> Vec<u8> {
    let secret: Secret =
        serde_json::from_value(world.lock().get("secrets", secret).unwrap()).unwrap();
    secret.data.unwrap()[name].0.clone()
}

/// And so it is if the operator is killed after any of its changes.
#[tokio::test]
async fn the_token_in_the_secret_is_the_only_one() {
    let (world, client, nodes) = secured(10).await;
    settle(&world, &client, "creation").await;
    for kill in 1..8 {
        world.lock().kill_after(Some(kill));
        for prefix in ["a/", "b/"] {
            assert_eq!(
                apply(
                    &world,
                    &client,
                    "syncusers",
                    "default",
                    may("lock", prefix, "use")
                )
                .await,
                "AsWanted"
            );
            let user = world.lock().users["default.web"].clone();
            assert_eq!(
                user.tokens,
                [token(
                    digest(&SHA256, &entry(&world, "web", "token")).as_ref()
                )]
            );
            let rule = pb::Rule {
                service: "lock".into(),
                verb: "use".into(),
                names: format!("{prefix}*"),
            };
            assert_eq!(user.rules, [rule]);
            world.lock().uproot("secrets/web");
        }
        world.lock().uproot("syncusers/web");
        settle_held::<SyncUser>(&world, &client, "web").await;
        assert!(world.lock().users.is_empty());
    }
    nodes.stop().await;
}

#[tokio::test]
async fn a_user_goes_with_its_object_unless_its_condition_warns() {
    let (world, client, nodes) = secured(14).await;
    settle(&world, &client, "creation").await;
    // Objects of 0.4.0 have `Retain` stored, whether or not their manifest says so.
    for (spec, stays) in [
        (json!({}), false),
        (json!({"deletionPolicy": "Retain"}), true),
    ] {
        let reason = apply(&world, &client, "syncusers", "default", spec.clone()).await;
        assert_eq!(reason, "AsWanted");
        let found = world.lock().get("syncusers", "web").unwrap();
        assert_eq!(found["spec"]["deletionPolicy"], spec["deletionPolicy"]);
        let [status, _, message] = condition(&found, "Ready").unwrap();
        let warns = message.contains("spec.deletionPolicy");
        let secret = world.lock().get("secrets", "web").unwrap();
        let is_orphan = secret["metadata"]["ownerReferences"][0].is_null();
        world.lock().uproot("syncusers/web");
        settle_held::<SyncUser>(&world, &client, "web").await;
        let has_access = world.lock().users.contains_key("default.web");
        assert_eq!(
            (status, [has_access, is_orphan, warns]),
            ("True", [stays; 3])
        );
    }
    nodes.stop().await;
}

#[tokio::test]
async fn a_secret_has_the_variables_of_the_protocols_that_are_on() {
    let (world, client, nodes) = secured(201).await;
    settle(&world, &client, "creation").await;
    let rights = may("queue", "", "use");
    apply(&world, &client, "syncusers", "default", rights.clone()).await;
    let entries = |world: &Shared| world.lock().get("secrets", "web").unwrap()["data"].take();
    let (before, token) = (entries(&world), entry(&world, "web", "token"));
    assert!(before.get("REDIS_URL").is_none() && before.get("AWS_ACCESS_KEY_ID").is_none());

    let mut cluster = world.lock().get("syncclusters", "demo").unwrap();
    cluster["spec"]["protocols"] = json!({"sqs": true, "redis": true});
    world.lock().plant("syncclusters/demo", cluster);
    apply(&world, &client, "syncusers", "default", rights).await;
    let text = |name| String::from_utf8(entry(&world, "web", name)).unwrap();
    assert_eq!(text("AWS_SECRET_ACCESS_KEY").as_bytes(), token);
    let key = AccessKeyId::of(&text("token")).to_string();
    assert_eq!(text("AWS_ACCESS_KEY_ID"), key);
    assert!(entries(&world).get("AWS_SESSION_TOKEN").is_none());
    assert_eq!(
        text("AWS_ENDPOINT_URL_SQS"),
        "https://demo.default.svc:9324"
    );
    let url = format!("rediss://default:{}@demo.default.svc:6379", text("token"));
    assert_eq!(text("REDIS_URL"), url);
    nodes.stop().await;
}

#[tokio::test]
async fn a_session_token_from_before_the_upgrade_stays_until_it_is_rotated() {
    let (world, client, nodes) = secured(202).await;
    settle(&world, &client, "creation").await;
    // Each step: the cluster version, the rotation, and whether the Secret then has a session token.
    for (version, rotation, has_it) in [(5, 0, true), (5, 1, true), (6, 1, true), (6, 2, false)] {
        let mut cluster = world.lock().get("syncclusters", "demo").unwrap();
        cluster["spec"]["protocols"] = json!({"sqs": true});
        cluster["status"]["clusterVersion"] = json!(version);
        world.lock().plant("syncclusters/demo", cluster);
        let spec = json!({"token": {"rotation": rotation}});
        apply(&world, &client, "syncusers", "default", spec).await;
        let data = world.lock().get("secrets", "web").unwrap()["data"].take();
        let holds_token = |name: &str| data[name] == data["token"];
        assert_eq!(
            ["AWS_SESSION_TOKEN", "AWS_SECRET_ACCESS_KEY"].map(holds_token),
            [has_it, !has_it],
            "version {version}, rotation {rotation}"
        );
        assert_eq!(data.get("AWS_SESSION_TOKEN").is_some(), has_it);
    }
    nodes.stop().await;
}

#[tokio::test]
async fn neither_anothers_user_nor_anothers_secret_is_taken() {
    let (world, client, nodes) = secured(11).await;
    settle(&world, &client, "creation").await;
    let before = world.lock().list("secrets");
    world
        .lock()
        .users
        .insert("default.web".into(), pb::User::default());
    let mut spec = json!({"authentication": {"type": "tls"}});
    assert_eq!(
        apply(&world, &client, "syncusers", "default", spec.clone()).await,
        "OtherManager"
    );
    world.lock().users.clear();
    spec["secretName"] = json!("demo-ca");
    assert_eq!(
        apply(&world, &client, "syncusers", "default", spec).await,
        "NoSecret"
    );
    assert_eq!(world.lock().list("secrets"), before);
    nodes.stop().await;
}

/// The user is reconciled only when the cluster's status says so, as by the controller.
#[tokio::test]
async fn a_user_and_the_nodes_trust_each_other_through_a_new_authority() {
    let (world, client, nodes) = secured(13).await;
    settle(&world, &client, "creation").await;
    apply(
        &world,
        &client,
        "syncusers",
        "default",
        json!({"authentication": {"type": "tls"}}),
    )
    .await;
    let text = |secret, name| String::from_utf8(entry(&world, secret, name)).unwrap();
    let old = text("web", "ca.crt");
    world.lock().uproot("secrets/demo-ca");
    let context = crate::operator(&client, &world);
    for minute in 0..16 {
        // What the nodes have: a Secret takes a while to reach them.
        let trusted = text("demo-nodes-tls", "ca.crt");
        world.lock().tick();
        let before = world.lock().cluster();
        let cluster = std::sync::Arc::new(serde_json::from_value(before.clone()).unwrap());
        Box::pin(lockstep_operator::controllers::cluster::reconcile(
            cluster,
            context.clone(),
        ))
        .await
        .unwrap();
        if world.lock().cluster()["status"]["trustRevision"] != before["status"]["trustRevision"] {
            settle_held::<SyncUser>(&world, &client, "web").await;
        }
        for (shown, trusted) in [
            (text("web", "tls.crt"), trusted),
            (text("demo-nodes-tls", "demo-0.crt"), text("web", "ca.crt")),
        ] {
            let shown = lockstep_authority::Certificate::read(&shown).unwrap();
            assert!(
                shown.is_believed(&trusted, std::time::SystemTime::now()),
                "minute {minute}"
            );
        }
    }
    assert!(!text("web", "ca.crt").contains(&old));
    nodes.stop().await;
}

#[tokio::test]
async fn a_tenant_gets_its_own_names_while_it_is_admitted() {
    let (world, client, nodes) = secured(12).await;
    settle(&world, &client, "creation").await;
    let label = |value: &str| {
        world.lock().plant(
            "namespaces/shop",
            json!({"metadata": {"labels": {"tenant": value}}}),
        );
    };
    let own = || {
        apply(
            &world,
            &client,
            "syncusers",
            "shop",
            may("lock", "shop.", "use"),
        )
    };
    label("yes");
    assert_eq!(own().await, "NoCluster");
    world
        .lock()
        .patch_spec(&json!({"allowedNamespaces": {"matchLabels": {"tenant": "yes"}}}));
    let account =
        json!({"type": "serviceAccount", "serviceAccount": {"name": "a", "namespace": "bank"}});
    for (plural, spec) in [
        ("syncusers", may("lock", "shop", "use")),
        ("syncusers", may("queue", "shop.", "admin")),
        ("syncusers", may("cluster", "shop.", "read")),
        ("syncusers", json!({"authentication": account})),
        ("syncqueues", json!({})),
        (
            "syncqueues",
            json!({"queueName": "shop.a", "deadLetter": {"queueName": "bank.a"}}),
        ),
        ("synccaches", json!({})),
        (
            "synccaches",
            json!({"cacheName": "shop.a", "backing": {"redis": {"secretName": "a"}}}),
        ),
    ] {
        assert_eq!(
            apply(&world, &client, plural, "shop", spec.clone()).await,
            "InvalidSpec",
            "{spec}"
        );
    }
    assert!(world.lock().users.is_empty());
    assert_eq!(own().await, "AsWanted");
    let select = |expressions: Value| {
        world
            .lock()
            .patch_spec(&json!({"allowedNamespaces": {"matchExpressions": expressions}}));
    };
    select(json!([{"key": "tenant", "operator": "Typo"}]));
    assert_eq!(own().await, "ClusterSilent");
    select(Value::Null);
    // Its user outlives its object, but not its admission.
    apply(
        &world,
        &client,
        "syncusers",
        "shop",
        json!({"deletionPolicy": "Retain"}),
    )
    .await;
    world.lock().uproot("syncusers/web");
    settle(&world, &client, "a tenant that is admitted").await;
    assert_eq!(world.lock().users.len(), 1);
    label("no");
    settle(&world, &client, "a tenant that is barred").await;
    assert!(world.lock().users.is_empty());
    assert_eq!(own().await, "NoCluster");
    nodes.stop().await;
}
