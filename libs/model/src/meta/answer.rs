//! Answers the meta shard's queries.

use super::{
    Meta, MetaAnswer, MetaQuery, Names, certificates::Fingerprint, notifications::Notifications,
    quotas::Quotas,
};
use crate::{
    cache::id::NamespaceId,
    queue::id::QueueId,
    types::{name::Name, page::Page},
};

impl Meta {
    pub(crate) fn answer(&self, query: &MetaQuery) -> MetaAnswer {
        let shown = self.founded.as_ref().filter(|it| !it.is_importing());
        let queues = shown.map(|founded| &founded.queues);
        let namespaces = shown.map(|founded| &founded.namespaces);
        match query {
            MetaQuery::Cluster => MetaAnswer::Cluster(self.cluster()),
            MetaQuery::Accounts { known } => {
                let accounts = self.founded.as_ref().map(|founded| &founded.accounts);
                MetaAnswer::Accounts(accounts.filter(|it| it.revision != *known).cloned())
            }
            MetaQuery::Topic { name } => {
                MetaAnswer::Topic(shown.and_then(|it| it.topics.get(name)).cloned())
            }
            MetaQuery::Topics { after, limit } => {
                let page = shown.map(|it| it.topics.page(after.as_ref(), *limit));
                MetaAnswer::Topics(page.unwrap_or_default())
            }
            MetaQuery::Schedule { name } => self.schedule(name),
            MetaQuery::Schedules { after, limit } => self.schedule_page(after.as_ref(), *limit),
            MetaQuery::Queue { name } => {
                MetaAnswer::Queue(queues.and_then(|queues| queues.by_name(name)).cloned())
            }
            MetaQuery::QueueOfId { queue } => {
                MetaAnswer::Queue(queues.and_then(|queues| queues.by_id(*queue)).cloned())
            }
            MetaQuery::Queues { after, limit } => {
                let page = queues.map(|queues| queues.page(after.as_ref(), *limit));
                MetaAnswer::Queues(page.unwrap_or_default())
            }
            MetaQuery::UntoldQueues { limit } => {
                MetaAnswer::Untold(queues.map_or_else(Vec::new, |queues| queues.untold(*limit)))
            }
            MetaQuery::LeavingQueue { name } => {
                MetaAnswer::LeavingQueue(queues.and_then(|queues| queues.leaving(name)))
            }
            MetaQuery::DeadLetterSources { name, after } => {
                let page = queues.map(|queues| queues.dead_letter_sources(name, *after));
                MetaAnswer::Queues(page.unwrap_or_default())
            }
            &MetaQuery::MoveTasks {
                source,
                active_only,
            } => {
                let tasks = shown.map(|it| it.move_tasks.select(source, active_only));
                MetaAnswer::MoveTasks(tasks.into_iter().flatten().cloned().collect())
            }
            MetaQuery::Namespace { name } => {
                let record = namespaces.and_then(|namespaces| namespaces.by_name(name));
                MetaAnswer::Namespace(record.cloned())
            }
            MetaQuery::Namespaces { after, limit } => {
                let page = namespaces.map(|namespaces| namespaces.page(after.as_ref(), *limit));
                MetaAnswer::Namespaces(page.unwrap_or_default())
            }
            MetaQuery::UntoldNamespaces { limit } => {
                let all = namespaces.map(|namespaces| namespaces.untold(*limit));
                MetaAnswer::UntoldNamespaces(all.unwrap_or_default())
            }
            MetaQuery::Declared => {
                MetaAnswer::Declared(shown.map(|it| it.declared.clone()).unwrap_or_default())
            }
            MetaQuery::RemovedNode { fingerprint } => self.removed_node(*fingerprint),
            MetaQuery::Quotas => MetaAnswer::Quotas(self.quotas()),
            MetaQuery::Notifications => MetaAnswer::Notifications(self.notifications()),
            MetaQuery::Names { queues, namespaces } => {
                MetaAnswer::Names(self.names(queues, namespaces))
            }
        }
    }

    fn schedule(&self, name: &Name) -> MetaAnswer {
        let record = self.schedules().and_then(|all| all.get(name));
        MetaAnswer::Schedules(Page::of(record.cloned(), 1))
    }

    fn schedule_page(&self, after: Option<&Name>, limit: u32) -> MetaAnswer {
        let page = self.schedules().map(|all| all.page(after, limit));
        MetaAnswer::Schedules(page.unwrap_or_default())
    }

    fn removed_node(&self, fingerprint: Fingerprint) -> MetaAnswer {
        MetaAnswer::RemovedNode(self.founded.as_ref().and_then(|founded| {
            let node = founded.certificates.node_of(fingerprint)?;
            (!founded.nodes.contains_key(&node)).then_some(node)
        }))
    }

    pub(super) fn quotas(&self) -> Quotas {
        let founded = self.founded.as_ref();
        founded.map(|it| it.quotas.clone()).unwrap_or_default()
    }

    fn notifications(&self) -> Notifications {
        let table = self.founded.as_ref().map(|it| &it.notifications);
        table.cloned().unwrap_or_default()
    }

    fn names(&self, queues: &[QueueId], namespaces: &[NamespaceId]) -> Names {
        let queue = |id: &QueueId| Some((*id, self.queue_name(*id)?.clone()));
        let namespace = |id: &NamespaceId| Some((*id, self.namespace_name(*id)?.clone()));
        Names {
            queues: queues.iter().filter_map(queue).collect(),
            namespaces: namespaces.iter().filter_map(namespace).collect(),
        }
    }
}
