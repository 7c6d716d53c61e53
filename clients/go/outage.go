package lockstep

import (
	"sync"
	"time"
)

// Failures that last less are not logged: an election takes one to two seconds.
const quietPeriod = 3 * time.Second

// outageLog logs one line when requests keep failing and one when they work again, however many there are.
type outageLog struct {
	logf func(format string, args ...any)

	mu sync.Mutex
	// failing counts the calls that have reported a failure and still try.
	failing int
	// cause is nil unless an outage was logged and is not over.
	cause error
}

// begin reports a call that keeps failing. Call end when it returns.
func (o *outageLog) begin(cause error) {
	o.mu.Lock()
	isNew := o.cause == nil
	o.failing, o.cause = o.failing+1, cause
	o.mu.Unlock()
	if isNew {
		o.logf("lockstep: requests to the cluster are failing: %v", cause)
	}
}

func (o *outageLog) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.failing--
}

// succeeded ends the outage, unless other calls still fail, as those of one shard may.
func (o *outageLog) succeeded() {
	o.mu.Lock()
	isOver := o.cause != nil && o.failing == 0
	if isOver {
		o.cause = nil
	}
	o.mu.Unlock()
	if isOver {
		o.logf("lockstep: the cluster answers again")
	}
}
