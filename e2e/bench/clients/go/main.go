// Calls makes calls with one library, for the row `go` of bench-table. It takes the orders that ../../README.md describes.
//
// Usage: calls LIBRARY ADDRESS[,ADDRESS] KEYS
package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	mostCallers = 64
	// ownLocks is how many locks each caller takes in turn.
	ownLocks = 8
	// stride is a prime, so that steps of this size visit all keys out of order.
	stride = 7919
)

var value = bytes.Repeat([]byte("v"), 100)

// A step is one call of one caller.
type step func(caller, turn int) error

type loads struct {
	library  library
	keys     []string
	isFilled bool
}

func main() {
	if len(os.Args) != 4 || libraries[os.Args[1]] == nil {
		log.Fatal("usage: calls etcd|go_redis|lockstep ADDRESS[,ADDRESS] KEYS")
	}
	ctx := context.Background()
	count, err := strconv.Atoi(os.Args[3])
	check(err)
	library, err := libraries[os.Args[1]](ctx, strings.Split(os.Args[2], ","))
	check(err)
	loads := loads{library: library}
	for number := range count {
		loads.keys = append(loads.keys, fmt.Sprint("key/", number))
	}
	fmt.Println("ready")
	for orders := bufio.NewScanner(os.Stdin); orders.Scan(); {
		var (
			call            string
			callers         int
			warmup, seconds float64
		)
		_, err := fmt.Sscan(orders.Text(), &call, &callers, &warmup, &seconds)
		check(err)
		step, err := loads.prepare(ctx, call)
		check(err)
		measure(step, callers, warmup, seconds)
		fmt.Println("ready")
	}
	check(library.Close())
}

func (l *loads) prepare(ctx context.Context, call string) (step, error) {
	locker, hasLocks := l.library.(locker)
	cache, hasCache := l.library.(cache)
	switch {
	case call == "lock" && hasLocks:
		return func(caller, turn int) error {
			return locker.LockAndRelease(ctx, fmt.Sprintf("lock/%d/%d", caller, turn%ownLocks))
		}, nil
	case call == "get" && hasCache:
		l.fill(ctx, cache)
		return func(caller, turn int) error {
			found, err := cache.Get(ctx, l.key(caller, turn))
			if err == nil && len(found) != len(value) {
				return fmt.Errorf("%s has lost its value", l.key(caller, turn))
			}
			return err
		}, nil
	case call == "put" && hasCache:
		l.fill(ctx, cache)
		return func(caller, turn int) error { return cache.Put(ctx, l.key(caller, turn), value) }, nil
	}
	return nil, fmt.Errorf("this library has no call %q", call)
}

func (l *loads) key(caller, turn int) string {
	return l.keys[(turn*mostCallers+caller)*stride%len(l.keys)]
}

func (l *loads) fill(ctx context.Context, cache cache) {
	if l.isFilled {
		return
	}
	l.isFilled = true
	var working sync.WaitGroup
	for caller := range mostCallers {
		working.Go(func() {
			for at := caller; at < len(l.keys); at += mostCallers {
				check(cache.Put(ctx, l.keys[at], value))
			}
		})
	}
	working.Wait()
}

// measure has each caller repeat a step, and reports those that complete within the window.
func measure(step step, callers int, warmup, seconds float64) {
	var (
		done      atomic.Int64
		isStopped atomic.Bool
		working   sync.WaitGroup
	)
	for caller := range callers {
		working.Go(func() {
			for turn := 0; !isStopped.Load(); turn++ {
				check(step(caller, turn))
				done.Add(1)
			}
		})
	}
	time.Sleep(time.Duration(warmup * float64(time.Second)))
	before, began := done.Load(), time.Now()
	fmt.Println("begin")
	time.Sleep(time.Duration(seconds * float64(time.Second)))
	fmt.Println("end", done.Load()-before, time.Since(began).Seconds())
	isStopped.Store(true)
	working.Wait()
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
