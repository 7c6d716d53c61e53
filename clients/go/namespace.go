package lockstep

import (
	"context"
	"time"
)

// WritePolicy says when a write is acknowledged.
type WritePolicy string

const (
	// WriteBack has the node that holds the key write, and answer once a majority has the result on disk.
	WriteBack WritePolicy = "WRITE_POLICY_BACK"
	// WriteThrough has the leader of the key's shard write, and answer once a majority has the result on disk.
	WriteThrough WritePolicy = "WRITE_POLICY_THROUGH"
	// WriteBackLocal answers before the commit, so a node that dies loses its last writes.
	WriteBackLocal WritePolicy = "WRITE_POLICY_BACK_LOCAL"
)

// Eviction says what happens to a write that would take a namespace above its MaxBytes.
type Eviction string

const (
	// EvictNone refuses the write with NAMESPACE_FULL. It is the default.
	EvictNone Eviction = "EVICTION_NONE"
	// EvictLRU deletes the least recently used keys.
	EvictLRU Eviction = "EVICTION_LRU"
)

// NamespaceSettings says what a namespace is. A zero stands for the default, which docs/use/cache.md names.
type NamespaceSettings struct {
	// DefaultTTL is that of values that are written without one: up to a year.
	DefaultTTL time.Duration `json:"defaultTtlMs,omitzero"`
	// MaxBytes limits the keys and values in each shard.
	MaxBytes int64    `json:"maxBytes,string,omitzero"`
	Eviction Eviction `json:"eviction,omitzero"`
	// MaxValueBytes is at most 16 MiB. This package reads such values, but writes only a little over 2 MiB.
	MaxValueBytes int `json:"maxValueBytes,omitzero"`
	// OneShard keeps all keys in one shard, so that a transaction may have several. It never changes.
	OneShard bool `json:"oneShard,omitzero"`
	// Spread spreads the keys over all shards. It never changes. With neither this nor OneShard, the cluster chooses.
	Spread      bool        `json:"spread,omitzero"`
	WritePolicy WritePolicy `json:"writePolicy,omitzero"`
	// WriteBackDelay is how soon WriteBackLocal commits a write: 1 ms to 10 s.
	WriteBackDelay time.Duration `json:"writeBackDelayMs,omitzero"`
	// NoNearCache refuses the near caches of other clients, so that none can delay a writer.
	NoNearCache bool `json:"noNearCache,omitzero"`
	// RequireEncryption refuses the namespace unless every node encrypts its disk.
	RequireEncryption bool `json:"requireEncryption,omitzero"`
	// DeletionProtection has DeleteNamespace refused with DELETION_PROTECTED, until `lockstepctl cache ns update` turns it off.
	DeletionProtection bool `json:"deletionProtection,omitzero"`
}

// NamespaceInfo describes a namespace.
type NamespaceInfo struct {
	Settings NamespaceSettings
	// Keys counts those that have a value.
	Keys int64 `json:"keys,string"`
	// Bytes is the size of these keys and their values.
	Bytes int64 `json:"bytes,string"`
}

// Declare creates the namespace unless it exists; then it keeps its settings. Call it when your program starts.
func (c *Cache) Declare(ctx context.Context, settings NamespaceSettings) error {
	return c.client.administer(ctx, cacheService+"DeclareNamespace", named{c.namespace, settings}, c.namespace)
}

// Create creates the namespace, and is refused with NAMESPACE_EXISTS if it exists with other settings. It needs the right
// `cache admin`.
func (c *Cache) Create(ctx context.Context, settings NamespaceSettings) error {
	return c.client.administer(ctx, cacheService+"CreateNamespace", named{c.namespace, settings}, c.namespace)
}

// DeleteNamespace deletes the namespace with all its keys.
func (c *Cache) DeleteNamespace(ctx context.Context) error {
	return c.client.deleteNamed(ctx, cacheService+"DeleteNamespace", c.namespace)
}

// Describe returns the namespace's settings and size.
func (c *Cache) Describe(ctx context.Context) (NamespaceInfo, error) {
	var answer struct {
		NamespaceInfo
		Namespace struct{ Settings NamespaceSettings }
	}
	err := c.client.read(ctx, cacheService+"GetNamespace", c.namespace, named{Name: c.namespace}, &answer)
	answer.Settings = answer.Namespace.Settings
	return answer.NamespaceInfo, err
}
