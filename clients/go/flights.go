package lockstep

import (
	"sync"
	"time"
)

// A full namespace fails every miss, and must not flood the log.
const loadWarningInterval = time.Minute

// flights has the keys that callers of one client are loading, by the names of their locks. The calls under way bound it.
type flights struct {
	mu     sync.Mutex
	byName map[string]*flight
	warned time.Time
}

// flight is the callers that have missed one key. One at a time goes to the cluster; the others wait for the turn.
type flight struct {
	turn chan struct{}
	// arrivals numbers the callers from 0, and present counts those that have not left. The mutex of flights guards both.
	arrivals, present int

	// The callers with a number below sharedBelow get this outcome. The turn guards it.
	sharedBelow int
	value       []byte
	err         error
}

// join returns the caller's flight and number. Call leave afterwards.
func (all *flights) join(name string) (f *flight, number int) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if f = all.byName[name]; f == nil {
		f = &flight{turn: make(chan struct{}, 1)}
		all.byName[name] = f
	}
	f.arrivals, f.present = f.arrivals+1, f.present+1
	return f, f.arrivals - 1
}

func (all *flights) leave(name string, f *flight) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if f.present--; f.present == 0 {
		delete(all.byName, name)
	}
}

// arrivals returns how many callers have joined a flight so far.
func (all *flights) arrivals(f *flight) int {
	all.mu.Lock()
	defer all.mu.Unlock()
	return f.arrivals
}

// mayWarn reports whether the last warning is long enough ago.
func (all *flights) mayWarn() bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	if time.Since(all.warned) < loadWarningInterval {
		return false
	}
	all.warned = time.Now()
	return true
}
