package lockstep

import (
	"context"
	"iter"
	"time"
)

// The most that the cluster puts into a page. It ends at 1 MiB too.
const scanPageKeys = 1000

// Item is a key that a scan or a watch has found.
type Item struct {
	Key string
	Entry
	// TTL is how long the value lives on; 0 is for ever.
	TTL time.Duration
	// IsCollection says that a Redis client has stored a hash, a list or the like. Value is then empty.
	IsCollection bool
}

type wireItem struct {
	Key []byte
	Entry
	TTL    time.Duration `json:"ttlMs"`
	IsHash bool
}

func (w wireItem) item() Item {
	return Item{Key: string(w.Key), Entry: w.Entry, TTL: w.TTL, IsCollection: w.IsHash}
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
				Entries       []wireItem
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
				if !yield(found.item(), nil) {
					return
				}
			}
			if token = page.NextPageToken; token == "" {
				return
			}
		}
	}
}
