package lockstep

import (
	"context"
	"iter"
)

// CacheChangeKind says what a CacheChange reports.
type CacheChangeKind string

const (
	// CacheReset says that all later changes will be reported, but not all earlier ones were: read the keys now. It is the
	// first event of each watch, and has no key.
	CacheReset CacheChangeKind = "reset"
	// CacheWritten is a key that was written or touched.
	CacheWritten CacheChangeKind = "written"
	// CacheDeleted is a key that was deleted or evicted, or has expired. Its Item has only the key.
	CacheDeleted CacheChangeKind = "deleted"
)

// CacheChange is what has become of a key.
type CacheChange struct {
	Kind CacheChangeKind
	Item
}

type cacheChanges struct {
	Written []wireItem
	Deleted [][]byte
	Missed  bool
	Cursor  []byte
}

// Watch yields the changes of the keys that begin with prefix. Changes coalesce: an event shows a key's latest state, and
// may repeat it. The watch begins when you range over it, and outlasts failures of nodes. An error ends it: that of ctx,
// ErrClosed, or a refusal.
//
// It needs the Config of the module lockstepgrpc.
func (c *Cache) Watch(ctx context.Context, prefix string) iter.Seq2[CacheChange, error] {
	return func(yield func(CacheChange, error) bool) {
		var cursor []byte
		request := func() any {
			return map[string]any{"namespace": c.namespace, "prefix": []byte(prefix), "cursor": cursor}
		}
		hear := func(message *cacheChanges) error {
			isRead := cursor != nil && !message.Missed || yield(CacheChange{Kind: CacheReset}, nil)
			for _, written := range message.Written {
				isRead = isRead && yield(CacheChange{CacheWritten, written.item()}, nil)
			}
			for _, key := range message.Deleted {
				isRead = isRead && yield(CacheChange{CacheDeleted, Item{Key: string(key)}}, nil)
			}
			if cursor = message.Cursor; !isRead {
				return errStopped
			}
			return nil
		}
		err := c.client.check(c.namespace)
		if err == nil {
			err = follow(ctx, c.client, cacheService+"Watch", request, hear)
		}
		if err != errStopped {
			yield(CacheChange{}, err)
		}
	}
}
