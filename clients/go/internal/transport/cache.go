package transport

import (
	"time"
)

// CacheCall is an operation that may share a message with those of other callers.
type CacheCall struct {
	Namespace string
	Operation Operation
	// A write must not take effect after Deadline. That replaces the Patience of its identity.
	Deadline time.Time
}

// Operation is one of the cache's, in one of the fields after Fence.
type Operation struct {
	Key       []byte    `json:"key"`
	Identity  Identity  `json:"identity,omitzero"`
	Fence     *Fence    `json:"fence,omitzero"`
	Get       *struct{} `json:"get,omitzero"`
	Put       *Mutation `json:"put,omitzero"`
	Delete    *Mutation `json:"delete,omitzero"`
	Increment *Mutation `json:"increment,omitzero"`
	Touch     *Mutation `json:"touch,omitzero"`
}

// Mutation has the fields of all operations that write. Each map has one entry, named as in the protos' JSON.
type Mutation struct {
	Value       []byte         `json:"value,omitempty"`
	By          Signed         `json:"by,string,omitzero"`
	Lifetime    map[string]any `json:"lifetime,omitzero"`
	Condition   map[string]any `json:"condition,omitzero"`
	MarkLoading bool           `json:"markLoading,omitzero"`
}

// Signed is a number that may be negative, unlike the API's spans and counts.
type Signed int64

// Identity has a write take effect once, however often it is sent.
type Identity struct {
	Client uint64 `json:"clientId,string"`
	Serial uint64 `json:"serial,string"`
	// IsRepeat says that an earlier attempt may have been carried out.
	IsRepeat bool          `json:"isRepeat,omitzero"`
	Patience time.Duration `json:"patienceMs"`
}

// Fence names the grant under which alone a write takes effect.
type Fence struct {
	Lock  string `json:"lock"`
	Token uint64 `json:"token,string"`
}

// Version is that of a key.
type Version struct {
	Term     uint64 `json:"term,string"`
	Grant    uint64 `json:"grant,string"`
	Sequence uint64 `json:"sequence,string"`
}

// Result has the field of its operation, or Failure.
type Result struct {
	Get struct {
		// Value is nil only if the key has none.
		Value   []byte
		Version Version
	}
	Put, Delete, Touch struct {
		Written, Deleted, Touched bool
		Version                   Version
	}
	Increment struct {
		Value   int64 `json:"value,string"`
		Version Version
	}
	Failure *Refusal
}
