package lockstep

import (
	"context"
	"sync"
)

// Each acquisition that is under way takes a connection, and a node serves 2,048 calls of one caller.
const (
	// Acquisitions of a session at a time, whatever their locks.
	maxAcquisitions = 512
	// Further waits, each for another lock.
	maxReservedWaits = 256
	// Further acquisitions that do not wait, and so end after a round trip.
	maxTries = 64
)

// places is a semaphore: a send takes a place, and a receive frees it.
type places chan struct{}

// admission bounds the acquisitions of a session, so that the waiters of one lock hold up no other request.
type admission struct {
	common places
	// nested stands in for common if the goroutine holds a lock: the deadlock detector has to see its wait.
	nested places
	// reserved and tries are for requests that find those two full.
	reserved, tries places

	mu sync.Mutex
	// turns has an entry only while requests for its locks want a reserved place, or have one.
	turns map[string]*turn
}

// turn lets one of the requests for the same locks have a reserved place.
type turn struct {
	place places
	users int
}

func newAdmission() *admission {
	return &admission{
		common: make(places, maxAcquisitions), nested: make(places, maxAcquisitions),
		reserved: make(places, maxReservedWaits), tries: make(places, maxTries),
		turns: map[string]*turn{},
	}
}

// enter waits for one of the usual places, or for a reserved one once it is its turn. It returns where it has taken a
// place, or nil if ctx has ended.
func (a *admission) enter(ctx context.Context, usual, turn places) (taken places, hasTurn bool) {
	select {
	case usual <- struct{}{}:
		return usual, false
	case turn <- struct{}{}:
	case <-ctx.Done():
		return nil, false
	}
	select {
	case usual <- struct{}{}:
		taken = usual
	case a.reserved <- struct{}{}:
		return a.reserved, true
	case <-ctx.Done():
	}
	<-turn
	return taken, false
}

// join returns the turn of these locks, which stays the same until the caller leaves.
func (a *admission) join(locks string) (_ places, leave func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	t := a.turns[locks]
	if t == nil {
		t = &turn{place: make(places, 1)}
		a.turns[locks] = t
	}
	t.users++
	return t.place, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if t.users--; t.users == 0 {
			delete(a.turns, locks)
		}
	}
}
