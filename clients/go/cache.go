package lockstep

import (
	"context"
	"errors"
	"slices"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

const (
	// What the cluster takes in one request. A larger value travels alone.
	maxBatchWrites, maxBatchBytes = 1000, 1 << 20
	// Fewer, because nobody knows beforehand how large their answer is.
	maxBatchReads = 200
)

// Cache is the keys of one namespace. Every read sees the latest write, and a write takes effect once, however often it
// has to be sent. A key has 1 to 1,024 bytes, which need not be text.
type Cache struct {
	client    *Client
	namespace string
	// fence is that of its writes, or nil.
	fence *transport.Fence
}

// Entry is the value of a key.
type Entry struct {
	Value   []byte
	Version Version
}

// Version changes with each write of a key. Use it only with the key that it came from.
type Version struct {
	Term     uint64 `json:"term,string"`
	Grant    uint64 `json:"grant,string"`
	Sequence uint64 `json:"sequence,string"`
}

// Cache names a namespace. It makes no request.
func (c *Client) Cache(namespace string) *Cache {
	return &Cache{client: c, namespace: namespace}
}

// Fenced returns the same cache, whose writes and transactions take effect only while a lock is held under this token:
//
//	_, err := reports.Fenced(lock.Name(), lock.Token()).Put(ctx, "latest", report)
//
// Otherwise nothing changes, and the error is ErrNotHeld. That needs the right `lock read`. Other reads and GetOrLoad
// ignore the fence.
func (c *Cache) Fenced(lock string, token uint64) *Cache {
	return &Cache{client: c.client, namespace: c.namespace, fence: &transport.Fence{Lock: lock, Token: token}}
}

// fenceLock returns the name in the fence, or "".
func (c *Cache) fenceLock() string {
	if c.fence == nil {
		return ""
	}
	return c.fence.Lock
}

// entryOf returns nil if the key has no value. An empty value is decoded as a slice that is not nil.
func entryOf(r operationResult) *Entry {
	if r.Get.Value == nil {
		return nil
	}
	return &Entry{Value: r.Get.Value, Version: Version(r.Get.Version)}
}

// Get reads a key. It returns nil if the key has no value.
func (c *Cache) Get(ctx context.Context, key string) (*Entry, error) {
	result, err := c.executeOne(ctx, getOperation(key))
	return entryOf(result), err
}

// Put writes a key, and returns its new version. Without a Lifetime, an existing value keeps its TTL. If a Condition does
// not hold, the error is ErrConditionFailed.
func (c *Cache) Put(ctx context.Context, key string, value []byte, options ...PutOption) (Version, error) {
	put := &mutation{Value: value}
	if err := applyAll(put, options); err != nil {
		return Version{}, err
	}
	result, err := c.executeOne(ctx, operation{Key: []byte(key), Put: put})
	if err == nil && !result.Put.Written {
		return Version{}, ErrConditionFailed
	}
	return Version(result.Put.Version), err
}

// Delete deletes a key. It reports false if there was no value, or if the condition did not hold.
func (c *Cache) Delete(ctx context.Context, key string, condition ...Condition) (bool, error) {
	deletion := &mutation{}
	if err := applyAll(deletion, condition); err != nil {
		return false, err
	}
	result, err := c.executeOne(ctx, operation{Key: []byte(key), Delete: deletion})
	return result.Delete.Deleted, err
}

// Increment adds to a value in decimal digits, and returns the sum. A key without a value counts as 0.
func (c *Cache) Increment(ctx context.Context, key string, by int64, lifetime ...Lifetime) (int64, error) {
	increment := &mutation{By: transport.Signed(by)}
	if err := applyAll(increment, lifetime); err != nil {
		return 0, err
	}
	result, err := c.executeOne(ctx, operation{Key: []byte(key), Increment: increment})
	return result.Increment.Value, err
}

// Touch changes how long a value lives. It reports false if there is none.
func (c *Cache) Touch(ctx context.Context, key string, lifetime Lifetime) (bool, error) {
	result, err := c.executeOne(ctx, operation{Key: []byte(key), Touch: &mutation{Lifetime: lifetime.wire}})
	return result.Touch.Touched, err
}

// GetMany reads keys in few requests, each key by itself. The result has those with a value.
func (c *Cache) GetMany(ctx context.Context, keys ...string) (map[string]Entry, error) {
	var operations []operation
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		operations = append(operations, getOperation(key))
	}
	entries := make(map[string]Entry, len(operations))
	for count := maxBatchReads; len(operations) > 0; {
		count = min(count, len(operations))
		results, err := c.execute(ctx, operations[:count])
		if refusal, ok := errors.AsType[*Error](err); ok && refusal.Code == "out_of_range" && count > 1 {
			// The answer was too large.
			count /= 2
			continue
		} else if err != nil {
			return nil, err
		}
		for at, result := range results {
			if entry := entryOf(result); entry != nil {
				entries[string(operations[at].Key)] = *entry
			}
		}
		operations = operations[count:]
	}
	return entries, nil
}

// PutMany writes keys in few requests, each key by itself. An error is ErrUnknownOutcome too if some may be written.
func (c *Cache) PutMany(ctx context.Context, values map[string][]byte, lifetime ...Lifetime) error {
	var shared mutation
	if err := applyAll(&shared, lifetime); err != nil {
		return err
	}
	operations := make([]operation, 0, len(values))
	for key, value := range values {
		operations = append(operations, operation{Key: []byte(key), Put: &mutation{Value: value, Lifetime: shared.Lifetime}})
	}
	size := func(o operation) int { return len(o.Key) + len(o.Put.Value) + longestEscape*len(c.fenceLock()) }
	for len(operations) > 0 {
		count := fitting(operations, maxBatchWrites, maxBatchBytes, size)
		if _, err := c.execute(ctx, operations[:count]); err != nil && len(operations) < len(values) {
			return orCancelled(ctx, inDoubt(err))
		} else if err != nil {
			return err
		}
		operations = operations[count:]
	}
	return nil
}
