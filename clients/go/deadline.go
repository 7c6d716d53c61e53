package lockstep

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"
)

// By how much of the time since a reading two clocks may differ: one part of so many, ten times what quartz does.
const drift = 1000

// A reading is too old once the allowance for drift takes this part of a call's time. A transaction that runs out of time
// at a node has an unknown outcome.
const staleShare = 4

// clusterClock puts the end of a call on a node's clock, so that the cluster drops a copy of the call that arrives after it.
// The deadline errs on the early side. A node that refuses one tells its time, so the next attempt is right.
type clusterClock struct {
	mu    sync.Mutex
	name  string
	time  time.Duration
	heard instant
}

// hear notes the time that a node has just told, as CLOCK:MILLIS; nothing if it has told none.
func (c *clusterClock) hear(reading string) {
	name, text, _ := strings.Cut(reading, ":")
	millis, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.name, c.time, c.heard = name, time.Duration(millis)*time.Millisecond, now()
}

// deadline returns the header of a call that has so much time left. Without a recent reading, it asks for one.
func (c *clusterClock) deadline(left time.Duration) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	passed := c.heard.elapsed()
	if c.name == "" || passed/drift >= left/staleShare {
		return "0:0"
	}
	return fmt.Sprintf("%s:%d", c.name, (c.time + passed - passed/drift + left).Milliseconds())
}
