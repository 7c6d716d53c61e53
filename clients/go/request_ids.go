package lockstep

import (
	"fmt"
	"math/rand/v2"
	"sync"
)

// requestIDs numbers a client's administrative changes, so that the cluster can tell a late copy of one from a new change.
// An id names the lowest serial whose call is still under way. The cluster refuses all below it.
type requestIDs struct {
	mu     sync.Mutex
	client string
	last   uint64
	open   map[uint64]struct{}
}

func newRequestIDs() *requestIDs {
	client := fmt.Sprintf("%016x%016x", rand.Int64(), rand.Int64())
	return &requestIDs{client: client, open: map[uint64]struct{}{}}
}

// next returns the header for all attempts of a call, and a function that says that the call is over.
func (ids *requestIDs) next() (string, func()) {
	ids.mu.Lock()
	defer ids.mu.Unlock()
	ids.last++
	serial, lowest := ids.last, ids.last
	for other := range ids.open {
		if other < lowest {
			lowest = other
		}
	}
	ids.open[serial] = struct{}{}
	return fmt.Sprintf("%s/%d/%d", ids.client, serial, lowest), func() {
		ids.mu.Lock()
		defer ids.mu.Unlock()
		delete(ids.open, serial)
	}
}
