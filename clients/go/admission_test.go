package lockstep

import (
	"context"
	"fmt"
	"sync"
	"testing"
)

func TestACrowdOfWaitersHoldsUpNoOtherRequestOfItsSession(t *testing.T) {
	const crowd = 600
	client := startCluster(t, 1).client()
	defer client.Close()
	ctx, cancel := context.WithTimeout(testContext(t), stepLimit)
	defer cancel()
	session, elsewhere := newSession(t, client, stepLimit), newSession(t, client, stepLimit)
	hot, busy := must(session.Lock(ctx, "hot", Owner("holder"))), must(elsewhere.Lock(ctx, "busy"))
	var waiters sync.WaitGroup
	wait := func(name string) {
		waiters.Go(func() {
			lock, err := session.Lock(ctx, name)
			if err == nil {
				err = lock.Release(ctx)
			}
			if err != nil {
				t.Errorf("a waiter of %s: %v", name, err)
			}
		})
	}
	defer waiters.Wait()
	for range crowd {
		wait("hot")
	}
	until(t, "the crowd waits", func() bool { return must(client.GetLock(ctx, "hot")).WaiterCount >= maxAcquisitions })

	_, err := session.Lock(ctx, "free")
	fails(t, "a free lock", err, nil)
	again, err := session.Lock(ctx, "hot", Owner("holder"))
	fails(t, "the holder's own lock", err, nil)
	for _, name := range []string{"hot", "busy"} {
		for _, option := range []Option{NoWait(), Timeout(poll)} {
			_, err = session.Lock(ctx, name, option)
			fails(t, fmt.Sprint("a limited wait for ", name), err, ErrLocked)
		}
	}
	party := inBackground(func() error { _, err := session.Barrier(ctx, "pair", 2); return err })
	_, err = session.Barrier(ctx, "pair", 2)
	fails(t, "a barrier", err, nil)
	fails(t, "its other party", <-party, nil)

	wait("busy")
	awaitLock(t, client, "busy", 1, 1)
	wait("busy")
	fails(t, "Release", busy.Release(ctx), nil)
	awaitLock(t, client, "busy", 0, 0)
	releaseAll(ctx, []*Lock{again, hot})
}
