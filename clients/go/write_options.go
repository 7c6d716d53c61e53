package lockstep

import (
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

// PutOption is a Lifetime or a Condition. A write takes at most one of each.
type PutOption interface {
	apply(*mutation) error
}

// Lifetime says how long a value lives. Without one, or with the zero Lifetime, a new value gets the namespace's default
// TTL, and an existing one keeps its TTL.
type Lifetime struct{ wire map[string]any }

// TTL has the value expire after this time, 1 ms to a year.
func TTL(ttl time.Duration) Lifetime {
	return Lifetime{map[string]any{"ttlMs": ttl}}
}

// TTLIfNew is TTL for a key without a value. An existing value keeps its TTL, as a rate limit's counter should.
func TTLIfNew(ttl time.Duration) Lifetime {
	return Lifetime{map[string]any{"ttlIfNewMs": ttl}}
}

// ClearTTL replaces the value's TTL with the namespace's default, or with none.
func ClearTTL() Lifetime {
	return Lifetime{map[string]any{"clearTtl": true}}
}

// Forever has the value never expire, whatever the namespace's default.
func Forever() Lifetime {
	return Lifetime{map[string]any{"forever": true}}
}

// Condition says when a write is carried out. The zero Condition always holds.
type Condition struct{ wire map[string]any }

// IfAbsent holds if the key has no value.
func IfAbsent() Condition {
	return Condition{map[string]any{"absent": true}}
}

// IfPresent holds if the key has a value.
func IfPresent() Condition {
	return Condition{map[string]any{"present": true}}
}

// IfVersion holds if the key was not written since it had this version.
func IfVersion(version Version) Condition {
	return Condition{map[string]any{"version": transport.Version(version)}}
}

// IfValue holds if the key has this value.
func IfValue(value []byte) Condition {
	// A nil slice would be null in JSON, which is no condition at all.
	return Condition{map[string]any{"value": append([]byte{}, value...)}}
}

// apply checks the TTL itself, because GetOrLoad only logs a refusal of its write.
func (l Lifetime) apply(w *mutation) error {
	for _, value := range l.wire {
		if ttl, ok := value.(time.Duration); ok && (ttl <= 0 || ttl > longestDelay) {
			return invalid("a TTL is 1 ms to a year, not %v; Forever and ClearTTL give a value none", ttl)
		}
	}
	return setOnce(&w.Lifetime, l.wire, "Lifetime")
}

func (c Condition) apply(w *mutation) error {
	return setOnce(&w.Condition, c.wire, "Condition")
}

// setOnce refuses a second option of a kind: to drop either would do what the caller has ruled out.
func setOnce(field *map[string]any, value map[string]any, kind string) error {
	if value != nil && *field != nil {
		return invalid("a write takes one %s", kind)
	} else if value != nil {
		*field = value
	}
	return nil
}

func applyAll[O PutOption](w *mutation, options []O) error {
	for _, option := range options {
		if any(option) == nil {
			continue
		} else if err := option.apply(w); err != nil {
			return err
		}
	}
	return nil
}
