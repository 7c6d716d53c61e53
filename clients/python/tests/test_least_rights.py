"""What a user with rights to a few names sees of lists and dead letters."""

import contextlib
from collections.abc import Iterator

import pytest
from cluster import Cluster, until
from deployment import Deployment, User

import lockstep


def connect(deployment: Deployment, user: User) -> lockstep.Client:
    return lockstep.connect(deployment.endpoint, authority=deployment.ca, token=user.token)


@pytest.fixture
def admin(deployment: Deployment) -> Iterator[lockstep.Client]:
    with connect(deployment, deployment.admin) as client:
        yield client


def test_lists_leave_out_what_may_not_be_read(deployment: Deployment, admin: lockstep.Client, name: str) -> None:
    names = [f"{name}/{last}" for last in ("a", "b", "b2", "c1")]
    readable = names[1::2]
    for each in names:
        admin.queue(each).create(partitions=1)
        admin.topic(each).create()
        admin.cache(each).create()
    user = deployment.user("lister", f"* read {name}/b", f"* use {name}/c*")
    with admin.lock(*names), connect(deployment, user) as client:
        for listing in (client.list_locks, client.list_queues, client.list_topics, client.list_namespaces):
            assert [item.name for item in listing(page_size=1, readable_only=True)] == readable
            with pytest.raises(lockstep.RefusedError, match="PERMISSION_DENIED"):
                listing()

    for each in names:
        admin.resize_semaphore(each, 2)
    as_user = (f"--ca={deployment.ca}", f"--token-file={user.token_file}")
    for options, expected in [((), readable), (("--limit=1",), readable[:1]), ((f"{name}/c",), readable[1:])]:
        rows = Cluster.ctl(deployment, *as_user, "lock", "records", *options).splitlines()[1:]
        assert [row.split()[0] for row in rows] == expected


def test_moved_dead_letters_are_counted_at_both_ends(admin: lockstep.Client, name: str) -> None:
    dead, queue = admin.queue(f"{name}/dead"), admin.queue(name)
    dead.create()
    queue.create(dead_letter_queue=dead.name)
    for each in (dead, queue):
        with each.producer() as producer:
            producer.publish("job")
    with queue.consumer() as consumer:
        consumer.receive().reject()
    until("it has moved", lambda: queue.describe().totals.moved)
    counts = [(it.dead_letters, it.in_dead_letter_queue, it.depth.ready) for it in (queue.describe(), dead.describe())]
    assert counts == [(0, 1, 0), (1, None, 2)]


def test_each_narrow_right_is_enough_for_its_calls(deployment: Deployment, admin: lockstep.Client, name: str) -> None:
    admin.queue(name).create()
    admin.topic(name).create()
    admin.topic(name).subscribe(name)
    users = [deployment.user(f"only-{verb}", f"queue {verb} {name}") for verb in ("publish", "consume", "redrive")]
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(deployment, user)) for user in users]
        publisher, worker, support = (client.queue(name) for client in clients)
        with publisher.producer() as producer, clients[0].topic(name).producer() as to_topic:
            producer.publish(lockstep.Message("later", id="later", delay=600))
            to_topic.publish("job")
        assert publisher.cancel_delayed("later")
        with worker.consumer() as consumer:
            consumer.receive().reject()
            assert [letter.message.data for letter in support.dead_letters()] == [b"job"]
            assert support.redrive().messages == 1
            with pytest.raises(lockstep.RefusedError, match="PERMISSION_DENIED"), consumer.receive() as delivery:
                delivery.set_follow_up(name, "not allowed")
            consumer.receive().ack()
        assert [queue.depth() for queue in (publisher, worker, support)] == [lockstep.Depth(0, 0, 0, 0)] * 3
