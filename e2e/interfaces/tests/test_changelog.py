"""A break passes only if the changelog names it."""

import pytest

import changelog
import facts

CHANGELOG = """# Changelog

`intro`

## Unreleased

`summary`

### Before you upgrade

- Remove `one`, and `two
  words`.

```sh
echo `fenced`
```

#### Details

`three`

### Locks

`feature`

## 1.0.0

### Before you upgrade

`past`
"""


def test_only_the_steps_of_the_topmost_release_count() -> None:
    assert changelog.names(CHANGELOG) == {"one", "two words", "three"}
    assert changelog.names(CHANGELOG.replace("Before you upgrade", "Queues", 1)) == set()


@pytest.mark.parametrize(
    ("kind", "fact", "name"),
    [
        ("protos", "rpc lockstep.lock.v1.LockService/Renew(a.B) returns (a.C)", "LockService/Renew"),
        ("protos", "lockstep.lock.v1.Holder.value = 7: bytes", "Holder.value"),
        ("rust", "fn Client::lock<E: From<F>>(&Self) -> ()", "Client::lock"),
        ("rust", "impl From<CacheError> for LoadError", "LoadError"),
        ("rust", "const config::LIMIT: u32", "config::LIMIT"),
        ("go", "method (*Client).Job func(string) (*lockstep.Job)", "Client.Job"),
        ("python", "lockstep.Queue.peek(limit=100)", "lockstep.Queue.peek"),
        ("commands", "lockstep-node serve --listen allows true", "--listen"),
        ("commands", "lockstepctl cache put argument 1", "lockstepctl cache put"),
        ("configuration", "shards env LOCKSTEP_SHARDS", "shards"),
        ("json", "queue ls .queues[].delayed: number", "queue ls .queues[].delayed"),
        ("errors", "DISK_LOW: RESOURCE_EXHAUSTED", "DISK_LOW"),
    ],
)
def test_a_break_is_announced_by_its_own_name_and_by_no_piece_of_it(kind: str, fact: str, name: str) -> None:
    broken = facts.breaks({fact}, set())
    assert changelog.unannounced(kind, broken, set(), {name}) == set()
    assert changelog.unannounced(kind, broken, set(), {name[:-1], name[1:], f"{name}s"}) == broken


def test_a_type_stands_for_its_parts_only_once_it_has_gone() -> None:
    released = {"struct A", "fn A::f() -> ()", "struct B", "fn B::f() -> ()", "literal B"}
    later = {"struct B", "literal B", "literal B requires x"}
    broken = facts.breaks(released, later)
    assert changelog.unannounced("rust", broken, later, {"A"}) == {"gone: fn B::f() -> ()", "new: literal B requires x"}
    assert changelog.unannounced("rust", broken, later, {"A", "B"}) == {"gone: fn B::f() -> ()"}
    assert changelog.unannounced("rust", broken, later, {"A", "B", "B::f"}) == set()


def test_a_message_that_has_gone_is_announced_with_what_used_it() -> None:
    later = {"lockstep.a.v1.Kept"}
    user = "lockstep.a.v1.Kept.inner = 1: lockstep.a.v1.Gone"
    broken = facts.breaks(later | {user, "lockstep.a.v1.Gone", "lockstep.a.v1.Gone.id = 1: uint64"}, later)
    assert changelog.unannounced("protos", broken, later, {"Kept"}) == {f"gone: {user}"}
    assert changelog.unannounced("protos", broken, later, {"Kept.inner"}) == set()
