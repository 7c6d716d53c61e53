package transport

import "time"

// LockCall is an operation of a session: an Acquire, or else a Release.
type LockCall struct {
	Session            uint64
	Secret             []byte
	Serial, AckedBelow uint64
	Acked              []SerialRange
	Traceparent        string

	Acquire *Acquire
	Release Grant
}

// SerialRange is all serials from the first to the last.
type SerialRange struct {
	First uint64 `json:"first,string"`
	Last  uint64 `json:"last,string"`
}

// Acquire takes locks, all or none.
type Acquire struct {
	Locks []Spec
	Owner string
	// Timeout is nil for no limit, and 0 for no wait.
	Timeout *time.Duration
	Value   []byte
}

// Spec is one lock of an Acquire. Mode is named as in the protos.
type Spec struct {
	Name    string `json:"name"`
	Mode    string `json:"mode"`
	Permits int    `json:"permits,omitempty"`
	Size    int    `json:"size,omitempty"`
}

// Grant names a hold.
type Grant struct {
	Name  string
	Token uint64 `json:"token,string"`
}
