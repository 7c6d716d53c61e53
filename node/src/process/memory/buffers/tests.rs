//! The pool's rules, on a paused clock.

use futures::{FutureExt as _, future::join_all};
use tokio::time::{sleep, timeout};

use super::*;

const MIB: usize = 1 << 20;
const LONG: Duration = Duration::from_secs(3_600);

/// A pool of 12 % of `limit`, in a process that uses `used`.
fn pool(limit: usize, used: usize) -> Buffers {
    Memory::using((100 * used / limit) as u64).buffers()
}

fn holding(buffers: &Buffers, bytes: usize) -> BufferCharge {
    let mut charge = buffers.charge();
    charge.try_grow(bytes).unwrap();
    charge
}

#[tokio::test(start_paused = true)]
async fn requests_that_grow_in_steps_all_finish() {
    let buffers = pool(100 * MIB, 70 * MIB);
    let request = async || {
        let (mut charge, mut peak) = (buffers.charge(), 0);
        for step in 1..=5 {
            charge.resize(step * MIB, LONG).await.unwrap();
            peak = peak.max(buffers.used());
            sleep(Duration::from_millis(10)).await;
        }
        peak
    };
    let peaks = join_all((0..100).map(|_| request())).await;
    assert!(peaks.iter().all(|peak| *peak <= 14 * MIB), "{peaks:?}");
    assert_eq!((buffers.used(), buffers.waiting()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn one_charge_overdraws_the_pool_and_small_ones_go_on() {
    let buffers = pool(100 * MIB, 70 * MIB);
    assert_eq!(buffers.charge().try_grow(31 * MIB), Err(BuffersFull));
    let _large = holding(&buffers, 20 * MIB);
    let mut second = buffers.charge();
    assert_eq!(second.resize(MIB, LONG).await, Err(BuffersFull));
    let small = std::iter::from_fn(|| {
        let mut charge = buffers.charge();
        charge.try_grow(SMALL_BYTES).ok().map(|()| charge)
    });
    let small: Vec<_> = small.collect();
    assert_eq!(small.len(), buffers.capacity() / 4 / SMALL_BYTES);
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_gives_way_only_to_one_that_waits() {
    let buffers = pool(100 * MIB, 70 * MIB);
    let mut slow = holding(&buffers, 8 * MIB);
    assert!(timeout(LONG, slow.overstay()).await.is_err());
    let mut next = buffers.charge();
    let mut waiting = Box::pin(next.resize(8 * MIB, LONG));
    assert_eq!((&mut waiting).now_or_never(), None);
    for _ in 0..10 {
        slow.progress(2 * MIB);
        let second = Duration::from_secs(1);
        assert!(timeout(second, slow.overstay()).await.is_err());
    }
    assert!(timeout(LONG, slow.overstay()).await.is_ok());
    drop(slow);
    assert_eq!(waiting.await, Ok(()));
}

/// As many messages of 1 MiB as get room at once.
fn reserve_all(buffers: &Buffers) -> Vec<BufferCharge> {
    std::iter::from_fn(|| buffers.try_reserve(MIB).ok()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_small_charge_gives_way_to_messages_only_if_it_holds_up_others() {
    let buffers = pool(100 * MIB, 86 * MIB);
    let mut unread = buffers.in_transit(10_000).unwrap();
    let _held = reserve_all(&buffers);
    assert!(timeout(LONG, unread.overstay()).await.is_err());
    unread.hold_up_others();
    assert!(timeout(LONG, unread.overstay()).await.is_err());
    assert!(buffers.try_reserve(MIB).is_err());
    assert!(timeout(LONG, unread.overstay()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn messages_borrow_spare_memory_and_leave_room_for_answers() {
    assert_eq!(reserve_all(&pool(100 * MIB, 20 * MIB)).len(), 37);
    let buffers = pool(100 * MIB, 84 * MIB);
    let held = reserve_all(&buffers);
    assert_eq!(held.len(), 9);
    assert_eq!(buffers.passive_charge().cover(3 * MIB), Ok(()));
    assert_eq!(buffers.try_reserve(1_000).unwrap().bytes(), 0);
}

#[test]
fn the_pool_shrinks_while_the_fuse_is_blown() {
    let sizes = [84, 86, 92, 99].map(|percent| Memory::using(percent).buffers().capacity() / MIB);
    assert_eq!(sizes, [12, 7, 4, 3]);
}

#[test]
fn work_that_can_be_refused_leaves_room_for_answers_that_exist() {
    let buffers = Memory::using(50).buffers();
    let grown = || {
        let mut charge = buffers.charge();
        charge.grow_now(MIB).ok().map(|()| charge)
    };
    let _refusable: Vec<_> = std::iter::from_fn(grown).collect();
    let covered = [15, 20].map(|mib| buffers.charge().cover(mib * MIB));
    assert_eq!(covered, [Ok(()), Err(BuffersFull)]);
}

#[tokio::test(start_paused = true)]
async fn messages_wait_in_order_but_not_for_ever() {
    let buffers = pool(100 * MIB, 84 * MIB);
    let mut held = reserve_all(&buffers);
    let mut waiting = Box::pin(buffers.reserve(MIB));
    assert!((&mut waiting).now_or_never().is_none());
    held.pop();
    assert!(buffers.try_reserve(MIB).is_err(), "it would overtake");
    held.push(waiting.await);
    held.push(buffers.reserve(MIB).await);
    assert_eq!((buffers.used(), buffers.waiting()), (10 * MIB, 0));
    buffers.0.learn_resident(91 * MIB as u64, true);
    assert!(timeout(LONG / 60, buffers.reserve(MIB)).await.is_err());
    assert_eq!(buffers.waiting(), 0);
}

#[tokio::test(start_paused = true)]
async fn messages_take_freed_room_at_once_and_overdraw_the_pool_one_by_one() {
    let (buffers, began) = (pool(100 * MIB, 84 * MIB), Instant::now());
    let mut held = reserve_all(&buffers);
    let waiter = async |bytes| (buffers.reserve(bytes).await, began.elapsed().as_millis());
    let freeing = async {
        sleep(Duration::from_millis(1)).await;
        held.pop();
        // Wake-ups that bring no room must not put off the overdraft.
        for _ in 0..10 {
            sleep(Duration::from_millis(30)).await;
            drop(holding(&buffers, 1));
        }
    };
    let (served, ()) = tokio::join!(join_all([MIB, 2 * MIB, MIB].map(waiter)), freeing);
    let times: Vec<_> = served.iter().map(|it| it.1).collect();
    assert_eq!(times, [1, 101, 201]);
}

#[tokio::test(start_paused = true)]
async fn only_what_came_from_peers_stops_the_reading_from_them() {
    let buffers = pool(100 * MIB, 86 * MIB);
    let _unsent = reserve_all(&buffers);
    let may_read = |bytes| buffers.room_to_receive(bytes).now_or_never().is_some();
    assert!(may_read(16 << 10));
    let received = buffers.stream_allowance().received(4 * MIB).await;
    assert_eq!([may_read(16 << 10), may_read(100)], [false, true]);
    drop(received);
    assert!(may_read(16 << 10));
}

#[tokio::test(start_paused = true)]
async fn a_stream_has_only_a_few_small_messages_that_wait_for_nobody() {
    let buffers = pool(100 * MIB, 92 * MIB);
    let (_held, stream) = (reserve_all(&buffers), buffers.stream_allowance());
    let mut unread: Vec<_> = std::iter::from_fn(|| stream.try_reserve(1_024).ok()).collect();
    assert_eq!(unread.len(), StreamAllowance::OWN_BYTES / 1_024);
    let mut next = Box::pin(stream.reserve(1_024));
    assert!(timeout(LONG / 60, &mut next).await.is_err());
    assert!(buffers.stream_allowance().try_reserve(1_024).is_ok());
    unread.pop();
    assert!(next.now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_outgrows_its_estimate_waits_without_being_held() {
    let buffers = pool(100 * MIB, 92 * MIB);
    let (held, fetches) = (reserve_all(&buffers), std::cell::Cell::new(0));
    let fetch = || async {
        fetches.set(fetches.get() + 1);
        Ok::<_, ()>(MIB)
    };
    let mut fetching = Box::pin(buffers.fetch(100, fetch, |bytes| *bytes));
    assert!(timeout(LONG / 60, &mut fetching).await.is_err());
    assert_eq!((fetches.get(), buffers.used()), (1, held.len() * MIB));
    drop(held);
    let (_, charge) = fetching.await.unwrap();
    assert_eq!((fetches.get(), charge.bytes()), (2, MIB));
}
