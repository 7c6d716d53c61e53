package lockstepgrpc

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
	"github.com/lockstep-dev/lockstep/clients/go/internal/testcluster"
)

const benchValueBytes = 100

// BenchmarkClient measures three nodes of LOCKSTEP_BIN, over each protocol:
//
//	go test -run '^$' -bench . -benchtime 5s
func BenchmarkClient(b *testing.B) {
	cluster := testcluster.Start(b, 3, "LOCK_SHARDS=1")
	for protocol, configure := range protocols {
		b.Run(protocol, func(b *testing.B) { measureAll(b, configure(cluster)) })
	}
}

func measureAll(b *testing.B, config lockstep.Config) {
	ctx, client := b.Context(), must(lockstep.NewClient(config))
	defer client.Close()
	name, value := fmt.Sprintf("bench-%x", rand.Uint64()), make([]byte, benchValueBytes)
	cache, queue := client.Cache(name), client.Queue(name)
	if err := errors.Join(cache.Create(ctx, lockstep.NamespaceSettings{}), queue.Create(ctx, lockstep.QueueSettings{})); err != nil {
		b.Fatal(err)
	}
	defer cache.DeleteNamespace(ctx)
	defer queue.Delete(ctx)
	for _, callers := range []int{1, 64} {
		for caller := range callers {
			must(cache.Put(ctx, fmt.Sprint(caller), value))
		}
		b.Run(fmt.Sprint("get/", callers), func(b *testing.B) {
			measure(b, callers, func(key string) { must(cache.Get(ctx, key)) }, func() {})
		})
		b.Run(fmt.Sprint("put/", callers), func(b *testing.B) {
			measure(b, callers, func(key string) { must(cache.Put(ctx, key, value)) }, func() {})
		})
		b.Run(fmt.Sprint("lock/", callers), func(b *testing.B) {
			measure(b, callers, func(key string) { check(must(client.Lock(ctx, key)).Release(ctx)) }, func() {})
		})
		b.Run(fmt.Sprint("publish+consume/", callers), func(b *testing.B) { publishAndConsume(b, queue, callers, value) })
	}
}

// measure has the callers share b.N operations, each with a key of its own. The time includes finish.
func measure(b *testing.B, callers int, operation func(key string), finish func()) {
	var begun atomic.Int64
	var all sync.WaitGroup
	b.ResetTimer()
	for caller := range callers {
		all.Go(func() {
			for key := fmt.Sprint(caller); begun.Add(1) <= int64(b.N); {
				operation(key)
			}
		})
	}
	all.Wait()
	finish()
	b.StopTimer()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
}

// publishAndConsume has as many handlers as publishers, and ends when the last message is acknowledged.
func publishAndConsume(b *testing.B, queue *lockstep.Queue, callers int, value []byte) {
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	var handled atomic.Int64
	var worker sync.WaitGroup
	worker.Go(func() {
		defer stop()
		err := queue.Work(ctx, func(ctx context.Context, delivery *lockstep.Delivery) error {
			err := delivery.Ack(ctx)
			if handled.Add(1) == int64(b.N) {
				stop()
			}
			return err
		}, lockstep.Concurrency(callers))
		if ctx.Err() == nil {
			b.Error(err)
		}
	})
	producer := queue.Producer()
	defer producer.Close(b.Context())
	publish := func(string) { must(producer.Publish(b.Context(), lockstep.Message{Data: value})) }
	measure(b, callers, publish, func() { <-ctx.Done() })
	worker.Wait()
}
