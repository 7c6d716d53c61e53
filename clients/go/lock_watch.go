package lockstep

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"strings"
)

// LockChangeKind says what a LockChange reports.
type LockChangeKind string

const (
	// LockPresent is a holder that was there when the watch began, or was reset.
	LockPresent LockChangeKind = "present"
	// LockAcquired is a new holder.
	LockAcquired LockChangeKind = "acquired"
	// LockConverted is an upgrade or a downgrade.
	LockConverted LockChangeKind = "converted"
	// LockProclaimed is a leader's new value.
	LockProclaimed LockChangeKind = "proclaimed"
	// LockReleased is the end of a hold.
	LockReleased LockChangeKind = "released"
	// LockReset says that changes were missed: forget all holders. The present ones follow. It has no name or holder.
	LockReset LockChangeKind = "reset"
)

// LockChange is what has happened to one hold.
type LockChange struct {
	Kind LockChangeKind
	Name string
	Holder
	// Shared says that the hold is a reader's.
	Shared bool
}

// Watch yields the holders of a lock, semaphore or election, and then each change, once and in order. It begins when you
// range over it, and outlasts failures of nodes. An error ends it: that of ctx, ErrClosed, or a refusal.
//
// It needs the Config of the module lockstepgrpc.
func (c *Client) Watch(ctx context.Context, name string) iter.Seq2[LockChange, error] {
	return c.watchLocks(ctx, "name", name)
}

// WatchPrefix is Watch for all names that begin with prefix. The changes of different names come in any order.
func (c *Client) WatchPrefix(ctx context.Context, prefix string) iter.Seq2[LockChange, error] {
	return c.watchLocks(ctx, "prefix", prefix)
}

func (c *Client) watchLocks(ctx context.Context, field, target string) iter.Seq2[LockChange, error] {
	return func(yield func(LockChange, error) bool) {
		err := c.check(target)
		for err == nil {
			w := lockWatch{positions: map[uint32]position{}, listing: map[uint32]bool{}, yield: yield}
			request := func() any { return map[string]any{field: target, "after": w.resume()} }
			err = follow(ctx, c, lockService+"Watch", request, w.hear)
			if reasonOf(err) == "WATCH_COMPACTED" || err == errChangesMissed {
				err = w.tell(LockChange{Kind: LockReset})
			}
		}
		if err != errStopped {
			yield(LockChange{}, err)
		}
	}
}

var errChangesMissed = errors.New("changes were missed")

// position is the last change of a shard that a watch has yielded.
type position struct {
	Shard    uint32 `json:"shard"`
	Revision uint64 `json:"revision,string"`
	Cluster  string `json:"clusterId"`
}

type lockChanges struct {
	// Its Revision is 0 while more present holders are to come.
	position
	Changes []struct {
		Revision         uint64 `json:"revision,string"`
		Kind, Name, Mode string
		Holder
	}
}

// lockWatch is a watch up to its next reset.
type lockWatch struct {
	// A shard is listing until all its present holders were yielded, and then has a position.
	positions map[uint32]position
	listing   map[uint32]bool
	// isTorn says that a stream broke while a shard was listing. The next one begins that list again.
	isTorn bool
	yield  func(LockChange, error) bool
}

// resume returns where the next stream goes on.
func (w *lockWatch) resume() []position {
	w.isTorn = len(w.listing) > 0
	return slices.Collect(maps.Values(w.positions))
}

func (w *lockWatch) hear(message *lockChanges) error {
	last, isListed := w.positions[message.Shard]
	isComplete := message.Revision > 0 || len(message.Changes) == 0
	if w.isTorn || isListed && !isComplete {
		return errChangesMissed
	}
	for _, change := range message.Changes {
		kind := LockChangeKind(strings.ToLower(strings.TrimPrefix(change.Kind, "CHANGE_KIND_")))
		if isListed && kind == LockPresent {
			return errChangesMissed
		} else if isListed && change.Revision <= last.Revision {
			continue
		} else if err := w.tell(LockChange{kind, change.Name, change.Holder, change.Mode == modeShared}); err != nil {
			return err
		}
	}
	if isComplete {
		message.Revision = max(message.Revision, last.Revision)
		w.positions[message.Shard] = message.position
		delete(w.listing, message.Shard)
	} else {
		w.listing[message.Shard] = true
	}
	return nil
}

func (w *lockWatch) tell(change LockChange) error {
	if !w.yield(change, nil) {
		return errStopped
	}
	return nil
}
