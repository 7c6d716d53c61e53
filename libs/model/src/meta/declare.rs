//! Keeps track of which queues and namespaces are [declared](super::Declared).
//!
//! Invariant: only the command that creates one can mark it, so a declaration never takes it from its administrator.

use super::{Meta, MetaCommand, MetaReply, reply::Reply};
use crate::{queue::id::QueueName, topic::TopicChange, types::cluster_version::ClusterVersion};

impl Meta {
    pub(super) fn apply_and_track(&mut self, command: MetaCommand) -> Reply {
        let declares = matches!(command, MetaCommand::Declare(_));
        let defines = matches!(
            command,
            MetaCommand::DefineQueue { .. } | MetaCommand::DefineNamespace { .. }
        );
        let subscribers = subscribers(&command);
        let founded = self.founded.as_ref();
        let last = founded.map(|it| (it.queues.last(), it.namespaces.last()));
        let reply = self.apply_one(command);
        // The snapshot of an older version has no place for the marks.
        let founded = self.founded.as_mut();
        let founded = founded.filter(|it| it.version >= ClusterVersion::V5);
        let Some((founded, (last_queue, last_namespace))) = founded.zip(last) else {
            return reply;
        };
        let declared = &mut founded.declared;
        // A new queue in its place would lack the subscription.
        for record in subscribers
            .iter()
            .filter_map(|it| founded.queues.by_name(it))
        {
            declared.queues.remove(&record.queue);
        }
        if let Reply::Meta(MetaReply::Queue { queue, .. }) = reply {
            if defines || founded.queues.by_id(queue).is_none() {
                declared.queues.remove(&queue);
            } else if declares && queue > last_queue {
                declared.queues.insert(queue);
            }
        } else if let Reply::Meta(MetaReply::Namespace { namespace, .. }) = reply {
            if defines || founded.namespaces.by_id(namespace).is_none() {
                declared.namespaces.remove(&namespace);
            } else if declares && namespace > last_namespace {
                declared.namespaces.insert(namespace);
            }
        }
        reply
    }
}

/// The queues that a command subscribes to a topic.
fn subscribers(command: &MetaCommand) -> Vec<QueueName> {
    let MetaCommand::Topics(change) = command else {
        return Vec::new();
    };
    match change {
        TopicChange::Subscribe { queue, .. } => vec![queue.clone()],
        TopicChange::Put(topic) => topic.subscriptions.keys().cloned().collect(),
        TopicChange::Create { .. }
        | TopicChange::Delete { .. }
        | TopicChange::Unsubscribe { .. } => Vec::new(),
    }
}
