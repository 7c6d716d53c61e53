//! Names the subscriptions that outlive a right.
//!
//! Invariant: nobody records who made a subscription, so every one is named whose topic or queue a user or role may no
//! longer use.

use std::time::Duration;

use lockstep_model::{
    name::Name,
    rule::{Rule, Service, Verb, What},
};
use tokio::time::timeout;

use crate::{cluster::router::Router, service::queues::topics};

/// Most subscriptions in one warning.
const MAX_NAMED: usize = 20;
/// How long the search may take. A client that gave up would repeat the change, which then takes nothing away.
const SEARCH_LIMIT: Duration = Duration::from_secs(2);

/// The warning for a change of the rules of `who`; none if no subscription is concerned.
pub(super) async fn warning(
    router: &Router,
    who: &Name,
    before: &[Rule],
    after: &[Rule],
) -> Option<String> {
    let may_use = |rule: &Rule, what: What<'_>| rule.allows(Service::Queue, Verb::Use, &what);
    let gone: Vec<&Rule> = before
        .iter()
        .filter(|rule| may_use(rule, What::Something) && !after.contains(rule))
        .collect();
    if gone.is_empty() {
        return None;
    }
    let is_lost = |name: &Name| {
        let what = What::Name(name.as_str().as_bytes());
        gone.iter().any(|rule| may_use(rule, what)) && !after.iter().any(|rule| may_use(rule, what))
    };
    let search = topics::subscriptions(router, |topic, queue| is_lost(topic) || is_lost(queue));
    let Ok(Ok(found)) = timeout(SEARCH_LIMIT, search).await else {
        return Some(format!(
            "any subscriptions that {who} has made remain: look for them with `lockstepctl topic ls`"
        ));
    };
    if found.is_empty() {
        return None;
    }
    let named = found.iter().take(MAX_NAMED);
    let mut named: Vec<_> = named
        .map(|(topic, queue)| format!("{topic} -> {queue}"))
        .collect();
    if found.len() > MAX_NAMED {
        named.push(format!("and {} more", found.len() - MAX_NAMED));
    }
    Some(format!(
        "{who} has lost the right to the topic or queue of these subscriptions, which remain and go on delivering: {}; \
         end one with `lockstepctl topic unsubscribe TOPIC QUEUE`",
        named.join(", ")
    ))
}
