package lockstep

import (
	"context"
	"iter"
	"time"
)

// The most that the cluster puts into a page. It ends at 1 MiB too.
const scanPageKeys = 1000

// Item is a key that a scan has found.
type Item struct {
	Key string
	Entry
	// TTL is how long the value lives on; 0 is for ever.
	TTL time.Duration
	// IsCollection says that a Redis client has stored a hash, a list or the like. Value is then empty.
	IsCollection bool
}

// Scan reads the keys that begin with prefix, in the order of their bytes, each key by itself. An error ends it.
func (c *Cache) Scan(ctx context.Context, prefix string) iter.Seq2[Item, error] {
	return c.scan(ctx, prefix, false)
}

// ScanKeys is Scan without the values.
func (c *Cache) ScanKeys(ctx context.Context, prefix string) iter.Seq2[Item, error] {
	return c.scan(ctx, prefix, true)
}

func (c *Cache) scan(ctx context.Context, prefix string, keysOnly bool) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		for token := ""; ; {
			var page struct {
				Entries []struct {
					Key []byte
					Entry
					TTL    time.Duration `json:"ttlMs"`
					IsHash bool
				}
				NextPageToken string
			}
			request := map[string]any{
				"namespace": c.namespace, "prefix": []byte(prefix), "pageSize": scanPageKeys, "pageToken": token, "keysOnly": keysOnly,
			}
			if err := c.client.read(ctx, cacheService+"Scan", c.namespace, request, &page); err != nil {
				yield(Item{}, err)
				return
			}
			for _, found := range page.Entries {
				if !yield(Item{Key: string(found.Key), Entry: found.Entry, TTL: found.TTL, IsCollection: found.IsHash}, nil) {
					return
				}
			}
			if token = page.NextPageToken; token == "" {
				return
			}
		}
	}
}
