//! Tells the administrator what taking a right away does to the subscriptions of the topics and queues concerned.
//!
//! Invariant: two kinds are named, because each needs a decision: those that are suspended, and so miss messages; and
//! those without a maker, which go on although the user may have made them.

use std::time::Duration;

use lockstep_model::{
    name::Name,
    rule::{Rule, Service, Verb, What},
};
use tokio::time::timeout;

use crate::{
    auth::Authorizer,
    cluster::router::Router,
    error::fault::Fault,
    service::queues::topics::{self, suspension::SubscriptionCheck},
};

/// Most subscriptions of each kind in one warning.
const MAX_NAMED: usize = 20;
/// How long the search may take. A client that gave up would repeat the change, which then takes nothing away.
const SEARCH_LIMIT: Duration = Duration::from_secs(2);

/// The warning for a change of the rules of `who`; none if no subscription is concerned.
pub(super) async fn warning(
    router: &Router,
    authorizer: &Authorizer,
    who: &Name,
    before: &[Rule],
    after: &[Rule],
) -> Option<String> {
    let allows = |rule: &Rule, verb, what: What<'_>| rule.allows(Service::Queue, verb, &what);
    let gone: Vec<&Rule> = before
        .iter()
        .filter(|rule| allows(rule, Verb::Consume, What::Something) && !after.contains(rule))
        .collect();
    if gone.is_empty() {
        return None;
    }
    let is_lost = |verb, name: &Name| {
        let what = What::Name(name.as_str().as_bytes());
        gone.iter().any(|rule| allows(rule, verb, what))
            && !after.iter().any(|rule| allows(rule, verb, what))
    };
    let search = async {
        let wanted =
            |topic: &Name, queue: &Name| is_lost(Verb::Consume, topic) || is_lost(Verb::Use, queue);
        let found = topics::subscriptions(router, wanted).await?;
        Ok::<_, Fault>((
            SubscriptionCheck::of(router, authorizer, &found).await?,
            found,
        ))
    };
    let Ok(Ok((judge, found))) = timeout(SEARCH_LIMIT, search).await else {
        return Some(format!(
            "subscriptions that {who} has made may be suspended: look for them with `lockstepctl topic ls`"
        ));
    };
    let (mut suspended, mut unowned) = (Vec::new(), Vec::new());
    for topic in &found {
        for queue in topic.subscriptions.keys() {
            if judge.suspends(topic, queue) {
                suspended.push(format!("{} -> {queue}", topic.name));
            } else if !topic.makers.contains_key(queue) {
                unowned.push(format!("{} -> {queue}", topic.name));
            }
        }
    }
    let kinds = [
        ("are suspended, and get no messages", suspended),
        ("have no recorded maker, so they go on delivering", unowned),
    ];
    let kinds = kinds.into_iter().filter(|(_, all)| !all.is_empty());
    let told: String = kinds.map(|(what, all)| sentence(what, all)).collect();
    (!told.is_empty()).then(|| {
        format!(
            "{who} has lost the right to the topic or queue of some subscriptions. {told}\
             Adopt one with `lockstepctl topic subscribe` and its filter, or end it with `topic unsubscribe`"
        )
    })
}

fn sentence(what: &str, mut subscriptions: Vec<String>) -> String {
    let more = subscriptions.len().saturating_sub(MAX_NAMED);
    if more > 0 {
        subscriptions.truncate(MAX_NAMED);
        subscriptions.push(format!("and {more} more"));
    }
    format!("These {what}: {}. ", subscriptions.join(", "))
}
