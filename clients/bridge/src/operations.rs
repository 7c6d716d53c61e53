//! The operations, by name. The first word of a name is the kind of object that is the call's target. Each function's
//! comment lists its arguments, with `?` after optional ones, and its result. Durations are milliseconds.
//!
//! Invariant: operations only translate. Leases, retries and failover are the SDK's.

mod cache;
mod client;
mod consumer;
mod hold;
mod job;
mod load;
mod locks;
mod namespaces;
mod producer;
mod queues;
mod schedules;
mod topics;
mod transaction;
mod watch;

use crate::{
    Error,
    call::{Call, Started},
};

pub(crate) fn start(operation: &str, call: &mut Call) -> Started {
    let start = of_locks(operation)
        .or_else(|| of_queues(operation))
        .or_else(|| of_cache(operation));
    start.ok_or_else(|| Error::internal(format!("there is no operation {operation}")))?(call)
}

/// False for the operations that finish what was begun: an overloaded client must not refuse those.
pub(crate) fn adds_work(operation: &str) -> bool {
    let finishes = ["hold.", "delivery.", "loader."];
    !(finishes.iter().any(|kind| operation.starts_with(kind)) || operation.ends_with(".close"))
}

type Operation = fn(&mut Call) -> Started;

fn of_locks(operation: &str) -> Option<Operation> {
    Some(match operation {
        "client.connect" => client::connect,
        "client.ping" => client::ping,
        "client.openSession" => client::open_session,
        "client.closeSession" => client::close_session_by_id,
        "session.isAlive" => client::is_alive,
        "session.lost" => client::session_lost,
        "session.close" => client::close_session,
        // The target of these is a client or a session.
        "source.lock" => locks::lock,
        "source.lockAll" => locks::lock_all,
        "source.semaphore" => locks::semaphore,
        "source.campaign" => locks::campaign,
        "source.job" => job::open,
        "locks.take" => locks::take,
        "session.barrier" => locks::barrier,
        "client.getLock" => locks::get,
        "client.validate" => locks::validate,
        "client.resizeSemaphore" => locks::resize,
        "job.next" => job::next,
        "job.due" => job::due,
        "job.failed" => job::failed,
        "hold.isHeld" => hold::is_held,
        "hold.lost" => hold::lost,
        "hold.renew" => hold::renew,
        "hold.upgrade" => hold::upgrade,
        "hold.downgrade" => hold::downgrade,
        "hold.proclaim" => hold::proclaim,
        "hold.complete" => hold::complete,
        "hold.release" => hold::release,
        "client.watchLocks" => watch::locks,
        "client.observe" => watch::leader,
        "watch.next" => watch::next,
        #[cfg(test)]
        "test.run" => crate::tests::operation,
        _ => return None,
    })
}

fn of_queues(operation: &str) -> Option<Operation> {
    Some(match operation {
        "client.declareQueue" => queues::declare,
        "client.createQueue" => queues::create,
        "client.updateQueue" => queues::update,
        "client.deleteQueue" => queues::delete,
        "client.queueDepth" => queues::depth,
        "client.purgeQueue" => queues::purge,
        "client.redriveQueue" => queues::redrive,
        "client.cancelDelayed" => queues::cancel_delayed,
        "client.putSchedule" => schedules::put,
        "client.getSchedule" => schedules::get,
        "client.pauseSchedule" => schedules::pause,
        "client.resumeSchedule" => schedules::resume,
        "client.deleteSchedule" => schedules::delete,
        "client.createTopic" => topics::create,
        "client.deleteTopic" => topics::delete,
        "client.subscribe" => topics::subscribe,
        "client.unsubscribe" => topics::unsubscribe,
        "client.subscriptions" => topics::subscriptions,
        "client.producer" => producer::open,
        "producer.publish" => producer::publish,
        "producer.ready" => producer::ready,
        "producer.flush" => producer::flush,
        "producer.close" => producer::close,
        "client.consumer" => consumer::open,
        "consumer.receive" => consumer::receive,
        "consumer.close" => consumer::close,
        "consumer.closed" => consumer::closed,
        "delivery.isLeased" => consumer::is_leased,
        "delivery.lost" => consumer::lost,
        "delivery.setFollowUp" => consumer::set_follow_up,
        "delivery.ack" => consumer::ack,
        "delivery.nack" => consumer::nack,
        "delivery.reject" => consumer::reject,
        _ => return None,
    })
}

fn of_cache(operation: &str) -> Option<Operation> {
    Some(match operation {
        "client.declareNamespace" => namespaces::declare,
        "client.createNamespace" => namespaces::create,
        "client.updateNamespace" => namespaces::update,
        "client.deleteNamespace" => namespaces::delete,
        "client.cache" => cache::open,
        "cache.get" => cache::get,
        "cache.getMany" => cache::get_many,
        "cache.put" => cache::put,
        "cache.putMany" => cache::put_many,
        "cache.delete" => cache::delete,
        "cache.increment" => cache::increment,
        "cache.touch" => cache::touch,
        "cache.scan" => cache::scan,
        "cache.nearStats" => cache::near_stats,
        "cache.transact" => transaction::commit,
        "cache.watch" => watch::keys,
        "cache.load" => load::begin,
        "loader.finish" => load::finish,
        _ => return None,
    })
}
