package lockstep

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func newCache(t *testing.T, client *Client, name string) *Cache {
	t.Helper()
	t.Cleanup(client.Close)
	cache := client.Cache(name)
	fails(t, "Declare", cache.Declare(testContext(t), NamespaceSettings{OneShard: true}), nil)
	return cache
}

func TestCache(t *testing.T) {
	node := startCluster(t, 1)
	for name, test := range map[string]func(*testing.T, *cluster){
		"settings, conditions and lifetimes reach the cluster":           cacheOptions,
		"a wrong duration is refused by its name":                        wrongDurations,
		"batches and scans span requests":                                manyKeys,
		"a transaction is carried out whole or not at all":               transactions,
		"a write whose answer is lost is repeated, a transaction is not": lostWrites,
		"a change that arrives after its call has ended does nothing":    lateChanges,
		"every kind of write obeys a fence":                              fencedWrites,
		"callers in two clients share one load":                          sharedLoad,
		"a load that was overtaken, or has failed, stores nothing":       voidLoads,
	} {
		t.Run(name, func(t *testing.T) { test(t, node) })
	}
}

func cacheOptions(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	cache := client.Cache("options")
	settings := NamespaceSettings{
		DefaultTTL: time.Hour, MaxBytes: 1 << 30, Eviction: EvictLRU, MaxValueBytes: 16 << 20, Spread: true, WritePolicy: WriteThrough,
	}
	fails(t, "Create", cache.Create(ctx, settings), nil)
	version := must(cache.Put(ctx, "\xff", []byte("one"), Forever(), IfAbsent()))
	equal(t, "Get", must(cache.Get(ctx, "\xff")), &Entry{[]byte("one"), version})
	equal(t, "Describe", must(cache.Describe(ctx)), NamespaceInfo{Settings: settings, Keys: 1, Bytes: 4})
	_, err := cache.Put(ctx, "\xff", nil, IfValue(nil))
	fails(t, "a condition on the empty value", err, ErrConditionFailed)
	_, err = cache.Put(ctx, "\xff", nil, IfAbsent(), IfPresent())
	equal(t, "two conditions", reasonOf(err), "INVALID_ARGUMENT")
	_, err = cache.Put(ctx, "\xff", make([]byte, maxRequestBytes))
	equal(t, "more than the gateway takes", reasonOf(err), "INVALID_ARGUMENT")
	for _, touched := range []Lifetime{Forever(), TTL(time.Minute), ClearTTL()} {
		equal(t, "Touch", must(cache.Touch(ctx, "\xff", touched)), true)
	}
	for item, err := range cache.ScanKeys(ctx, "") {
		if err != nil || item.Key != "\xff" || len(item.Value) > 0 || item.TTL.Round(10*time.Minute) != time.Hour {
			t.Fatal(item, err)
		}
	}
	equal(t, "Delete", must(cache.Delete(ctx, "\xff", IfValue([]byte("two")))), false)
	fails(t, "DeleteNamespace", cache.DeleteNamespace(ctx), nil)
	equal(t, "DeleteNamespace again", reasonOf(cache.DeleteNamespace(ctx)), "NAMESPACE_NOT_FOUND")
}

func manyKeys(t *testing.T, node *cluster) {
	ctx, cache := testContext(t), newCache(t, node.client(), "many")
	values := map[string][]byte{}
	for n := range maxBatchWrites + 100 {
		values[fmt.Sprint("small/", n)] = fmt.Append(nil, n)
	}
	// More than one answer holds.
	for n := range 18 {
		values[fmt.Sprint("large/", n)] = bytes.Repeat([]byte{byte(n)}, 1<<20)
	}
	fails(t, "PutMany", cache.PutMany(ctx, values), nil)
	keys := slices.Sorted(maps.Keys(values))
	found := must(cache.GetMany(ctx, append(keys, "absent", keys[0])...))
	equal(t, "GetMany", maps.EqualFunc(found, values, func(e Entry, value []byte) bool { return bytes.Equal(e.Value, value) }), true)
	var scanned []string
	for item, err := range cache.Scan(ctx, "small/") {
		fails(t, "Scan", err, nil)
		equal(t, item.Key, item.Entry, found[item.Key])
		scanned = append(scanned, item.Key)
	}
	equal(t, "Scan", scanned, keys[18:])
}

func transactions(t *testing.T, node *cluster) {
	ctx, cache := testContext(t), newCache(t, node.client(), "seats")
	free := &Entry{[]byte("9"), must(cache.Put(ctx, "free", []byte("9")))}
	booking := cache.Transaction().If("seat", IfAbsent()).Get("free").Put("seat", []byte("ann")).Increment("free", -1).Delete("none")
	equal(t, "Commit", must(booking.Commit(ctx)), []Result{{Entry: free}, {Changed: true}, {Sum: 8, Changed: true}, {}})
	_, err := booking.Commit(ctx)
	fails(t, "the same again", err, ErrConditionFailed)
	_, err = cache.Transaction().Increment("free", -1).Increment("seat", 1).Commit(ctx)
	equal(t, "an operation that fails", reasonOf(err), "NOT_A_NUMBER")
	equal(t, "free", string(must(cache.Get(ctx, "free")).Value), "8")
}

func lostWrites(t *testing.T, node *cluster) {
	ctx := testContext(t)
	client, answers := node.losingAnswers(t, "Execute")
	equal(t, "Increment", must(newCache(t, client, "lossy").Increment(ctx, "k", 1)), 1)
	equal(t, "its attempts", answers.Load(), 2)
	client, _ = node.losingAnswers(t, "Transact")
	_, err := client.Cache("lossy").Transaction().Increment("k", 1).Commit(ctx)
	fails(t, "Commit", err, ErrUnknownOutcome)
	equal(t, "the sum", string(must(client.Cache("lossy").Get(ctx, "k")).Value), "2")
}

func lateChanges(t *testing.T, node *cluster) {
	ctx, direct := testContext(t), node.client()
	cache, queue := newCache(t, direct, "late"), filledQueue(t, direct, "late", QueueSettings{})
	held := make(chan *http.Request, 64)
	network := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		late := must(http.NewRequest(r.Method, "http://"+node.HTTP[0]+r.URL.Path, bytes.NewReader(must(io.ReadAll(r.Body)))))
		late.Header = r.Header.Clone()
		held <- late
		<-r.Context().Done()
	}))
	defer network.Close()
	client := must(NewClient(Config{Endpoints: []string{network.URL}, RequestTimeout: time.Second}))
	// As if a node had told it the time too.
	told := &direct.gateway.clock
	client.gateway.clock = clusterClock{name: told.name, time: told.time, heard: told.heard}
	_, err := client.Cache("late").Put(ctx, "put", nil)
	fails(t, "Put", err, ErrUnknownOutcome)
	_, err = client.Cache("late").Transaction().Put("transaction", nil).Commit(ctx)
	fails(t, "Commit", err, ErrUnknownOutcome)
	confirmation := must(client.Queue("late").Producer().Send(ctx, Message{}))
	client.Close()
	_, err = confirmation.Wait(ctx)
	fails(t, "Send", err, ErrClosed, ErrUnknownOutcome)
	// The publish was cut off before its deadline, which a call that waits it out has passed.
	_, err = client.GetLock(ctx, "late")
	fails(t, "GetLock", err, ErrUnreachable)
	copies := map[string]int{}
	for len(held) > 0 {
		late := <-held
		copies[path.Base(late.URL.Path)]++
		must(http.DefaultClient.Do(late)).Body.Close()
	}
	equal(t, "copies of the transaction", copies["Transact"], 1)
	equal(t, "keys", must(cache.GetMany(ctx, "put", "transaction")), map[string]Entry{})
	equal(t, "depth", must(queue.Describe(ctx)).Depth, Depth{})
}

func TestAnOldReadingOfTheClusterClockIsReplaced(t *testing.T) {
	var clock clusterClock
	clock.hear("7:0")
	until(t, "drift may have taken a quarter of 1 ms", func() bool { return clock.deadline(time.Millisecond) == "0:0" })
	equal(t, "the deadline of a longer call", clock.deadline(time.Hour)[:2], "7:")
}

// The name of the lock of key "k", as Python's lock_name gives it.
const lockOfK = "/8254c329a92850f6d539dd376f4816ee"

func sharedLoad(t *testing.T, node *cluster) {
	ctx := testContext(t)
	caches := []*Cache{newCache(t, node.client(), "shared"), newCache(t, node.client(), "shared")}
	var loads atomic.Int64
	var callers sync.WaitGroup
	mayEnd := make(chan struct{})
	values := make([]string, 16)
	for at := range values {
		callers.Go(func() {
			values[at] = string(must(caches[at%2].GetOrLoad(ctx, "k", func(context.Context) ([]byte, error) {
				load := loads.Add(1)
				<-mayEnd
				return fmt.Append(nil, "load ", load), nil
			}, TTL(time.Hour))))
		})
	}
	awaitLock(t, caches[0].client, "cache-load/shared"+lockOfK, 1, 1)
	close(mayEnd)
	callers.Wait()
	equal(t, "values", values, slices.Repeat([]string{"load 1"}, len(values)))
	equal(t, "loads", loads.Load(), 1)
	awaitLock(t, caches[0].client, "cache-load/shared"+lockOfK, 0, 0)
}

func voidLoads(t *testing.T, node *cluster) {
	ctx, cache := testContext(t), newCache(t, node.client(), "void")
	broken := errors.New("no database")
	for _, c := range []struct {
		name   string
		loader Loader
		value  []byte
		err    error
	}{
		{"deleted meanwhile", func(ctx context.Context) ([]byte, error) {
			must(cache.Delete(ctx, "k"))
			return []byte("stale"), nil
		}, []byte("stale"), nil},
		{"failed", func(context.Context) ([]byte, error) { return []byte("half"), broken }, nil, broken},
		{"asked for itself, and found nothing", func(ctx context.Context) ([]byte, error) {
			return cache.GetOrLoad(ctx, "k", func(context.Context) ([]byte, error) { return nil, nil })
		}, nil, nil},
		{"too large", func(context.Context) ([]byte, error) { return make([]byte, 1<<20+1), nil }, make([]byte, 1<<20+1), nil},
	} {
		value, err := cache.GetOrLoad(ctx, "k", c.loader)
		fails(t, c.name, err, c.err)
		equal(t, c.name, bytes.Equal(value, c.value), true)
		equal(t, c.name, must(cache.Get(ctx, "k")), nil)
	}
	_, err := cache.client.Cache("missing").GetOrLoad(ctx, "k", nil)
	equal(t, "a missing namespace", reasonOf(err), "NAMESPACE_NOT_FOUND")
	equal(t, "flights", len(cache.client.flights.byName), 0)
}

func wrongDurations(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	cache := client.Cache("durations")
	said := func(err error) string { return fmt.Sprint(reasonOf(err), " ", err) }
	created := said(cache.Create(ctx, NamespaceSettings{DefaultTTL: -time.Second}))
	if !strings.HasPrefix(created, "INVALID_ARGUMENT") || !strings.Contains(created, "defaultTtlMs") {
		t.Error(created)
	}
	fails(t, "Create", cache.Create(ctx, NamespaceSettings{}), nil)
	for _, lifetime := range []Lifetime{TTL(0), TTLIfNew(-time.Second), TTL(longestDelay + time.Hour)} {
		_, err := cache.GetOrLoad(ctx, "key", func(context.Context) ([]byte, error) { return []byte("v"), nil }, lifetime)
		if loaded := said(err); !strings.HasPrefix(loaded, "INVALID_ARGUMENT") || !strings.Contains(loaded, "TTL") {
			t.Error(lifetime, loaded)
		}
	}
}

func fencedWrites(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	cache, lock := newCache(t, client, "fenced"), must(client.Lock(ctx, "fence"))
	fenced := cache.Fenced(lock.Name(), lock.Token())
	writes := map[string]func() error{
		"Put":     func() error { _, err := fenced.Put(ctx, "key", []byte("one")); return err },
		"PutMany": func() error { return fenced.PutMany(ctx, map[string][]byte{"key": nil, "other": nil}) },
		"Touch":   func() error { _, err := fenced.Touch(ctx, "key", Forever()); return err },
		"Commit":  func() error { _, err := fenced.Transaction().Delete("key").Commit(ctx); return err },
	}
	for name, write := range writes {
		fails(t, name, write(), nil)
	}
	fails(t, "Release", lock.Release(ctx), nil)
	version := must(cache.Put(ctx, "key", []byte("later")))
	for name, write := range writes {
		fails(t, name, write(), ErrNotHeld)
	}
	equal(t, "Get", must(fenced.Get(ctx, "key")), &Entry{[]byte("later"), version})
	_, err := cache.Fenced("", 0).Put(ctx, "key", nil)
	equal(t, "an empty fence", reasonOf(err), "INVALID_ARGUMENT")
}
