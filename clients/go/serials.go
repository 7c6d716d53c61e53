package lockstep

import (
	"math/rand/v2"
	"sort"
	"sync"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

const (
	// How far the oldest pending operation may lag before later answers are acknowledged range by range: far below the
	// 4,096 that a shard keeps, and above what is under way in most sessions.
	maxLag = 512
	// The cluster takes no more in one request.
	maxRanges = 4
)

// serials numbers the operations of a session. A shard keeps the answer to each, so that a repeated request takes
// effect once, until the client acknowledges it. No serial is acknowledged while it is pending.
type serials struct {
	mu   sync.Mutex
	last uint64
	// pending is ascending.
	pending []uint64
}

type serialRange = transport.SerialRange

// numbered is a request that takes effect once.
type numbered struct {
	sessionRef
	Serial     uint64        `json:"serial,string"`
	AckedBelow uint64        `json:"ackedBelow,string"`
	Acked      []serialRange `json:"acked,omitempty"`
	Operation  any           `json:"operation"`
}

func (s *serials) begin() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last++
	s.pending = append(s.pending, s.last)
	return s.last
}

// finish says that the operation will not be sent again.
func (s *serials) finish(serial uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := sort.Search(len(s.pending), func(at int) bool { return s.pending[at] >= serial })
	s.pending = append(s.pending[:at], s.pending[at+1:]...)
}

// acknowledged returns the serial below which none is pending and, if a long wait holds that back, some of the finished
// ranges above it. They are picked anew each time, so every shard hears of all of them.
func (s *serials) acknowledged() (below uint64, ranges []serialRange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	below = s.pending[0]
	if s.last-below < maxLag {
		return below, nil
	}
	for at, serial := range s.pending {
		next := s.last + 1
		if at+1 < len(s.pending) {
			next = s.pending[at+1]
		}
		if next > serial+1 {
			ranges = append(ranges, serialRange{First: serial + 1, Last: next - 1})
		}
	}
	for len(ranges) > maxRanges {
		at := rand.N(len(ranges))
		ranges = append(ranges[:at], ranges[at+1:]...)
	}
	return below, ranges
}

// numbered returns the request of each attempt at a pending operation.
func (s *Session) numbered(serial uint64, operation any) func() any {
	return func() any {
		below, ranges := s.serials.acknowledged()
		return numbered{s.ref, serial, below, ranges, operation}
	}
}
