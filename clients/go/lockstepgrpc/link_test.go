package lockstepgrpc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
	"github.com/lockstep-dev/lockstep/clients/go/internal/testcluster"
)

// scene is a client that reaches a node through a proxy, and another that reaches it directly.
type scene struct {
	node           *testcluster.Cluster
	proxy          *proxy
	client, direct *lockstep.Client
	// name is that of a namespace that exists, and free for anything else.
	name string
}

func TestOneNode(t *testing.T) {
	node, count := testcluster.Start(t, 1), 0
	for name, test := range map[string]func(*testing.T, context.Context, scene){
		"concurrent calls keep their own results and errors":          ownResults,
		"writes whose answers are lost take effect once":              lostAnswers,
		"a write leaves a silent pipe, and takes effect once":         silentPipe,
		"a write that arrives after its caller has gone is dropped":   lateWrite,
		"a session outlasts a silent connection to its only endpoint": silentConnection,
		"sessions beyond those with a pipe work too":                  manySessions,
		"a watch of a prefix misses nothing when it reconnects":       lockWatch,
		"a watch of the cache misses nothing when it reconnects":      cacheWatch,
		"a wait that outlasts its pipe keeps its one place":           longWait,
		"a grant whose answer is lost is found again":                 lostGrant,
		"calls that the conformance suite lacks work":                 otherCalls,
		"the other port is named as the mistake":                      wrongPort,
	} {
		t.Run(name, func(t *testing.T) {
			count++
			s := scene{node: node, proxy: startProxy(t, node.Endpoints[0]), name: fmt.Sprint("case-", count)}
			s.client, s.direct = newClient(t, configOf(s.proxy.address)), newClient(t, configOf(node.Endpoints...))
			ctx := testContext(t)
			check(s.direct.Cache(s.name).Create(ctx, lockstep.NamespaceSettings{}))
			test(t, ctx, s)
		})
	}
}

func ownResults(t *testing.T, ctx context.Context, s scene) {
	const callers, rounds = 64, 20
	cache, large := s.client.Cache(s.name), strings.Repeat("x", maxPipedBytes)
	var all sync.WaitGroup
	for caller := range int64(callers) {
		all.Go(func() {
			key := fmt.Sprint(caller)
			for round := range int64(rounds) {
				equal(t, "the sum", must(cache.Increment(ctx, key, -caller)), -caller*(round+1))
				_, err := cache.Get(ctx, "")
				equal(t, "an empty key", reasonOf(err), "INVALID_ARGUMENT")
				_, err = s.client.Cache("absent").Get(ctx, key)
				equal(t, "another namespace", reasonOf(err), "NAMESPACE_NOT_FOUND")
				hasty, cancel := context.WithTimeout(ctx, time.Duration(round)*50*time.Microsecond)
				if _, err := cache.Get(hasty, key); err != nil {
					equal(t, "a caller that gives up", err, context.DeadlineExceeded)
				}
				cancel()
			}
			must(cache.Put(ctx, key, []byte(large+key)))
			equal(t, "a large value", string(must(cache.Get(ctx, key)).Value) == large+key, true)
		})
	}
	all.Wait()
	must(cache.Put(ctx, "empty", nil))
	equal(t, "an empty value exists", must(cache.Get(ctx, "empty")) != nil, true)
}

func lostAnswers(t *testing.T, ctx context.Context, s scene) {
	const callers = 16
	cache := s.client.Cache(s.name)
	must(cache.Get(ctx, "0"))
	release := s.proxy.hold(answers)
	var all sync.WaitGroup
	for caller := range callers {
		all.Go(func() { equal(t, "the sum", must(cache.Increment(ctx, fmt.Sprint(caller), 1)), 1) })
	}
	for caller := range callers {
		testcluster.Until(t, "it is written", func() bool { return must(s.direct.Cache(s.name).Get(ctx, fmt.Sprint(caller))) != nil })
	}
	s.proxy.cut()
	release()
	all.Wait()
}

func silentPipe(t *testing.T, ctx context.Context, s scene) {
	config := configOf(s.proxy.address)
	config.RequestTimeout = 6 * time.Second
	cache := newClient(t, config).Cache(s.name)
	must(cache.Get(ctx, "key"))
	defer s.proxy.hold(answers)()
	equal(t, "the sum", must(cache.Increment(ctx, "key", 1)), 1)
}

func lateWrite(t *testing.T, ctx context.Context, s scene) {
	cache := s.client.Cache(s.name)
	must(cache.Get(ctx, "key"))
	release := s.proxy.hold(requests)
	hasty, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	_, err := cache.Put(hasty, "key", []byte("late"))
	equal(t, "the caller gives up", err, context.DeadlineExceeded)
	must(s.direct.Cache(s.name).Put(ctx, "key", []byte("next")))
	release()
	// It follows the late one through the pipe.
	_, err = cache.Put(ctx, "key", nil, lockstep.IfValue([]byte("next")))
	equal(t, "the next write has stayed", err, nil)
}

func silentConnection(t *testing.T, ctx context.Context, s scene) {
	// Far less than pings need to notice the silence.
	session := must(s.client.NewSession(ctx, lockstep.SessionOptions{TTL: 4 * time.Second}))
	defer session.Close(ctx)
	holder := must(s.direct.Lock(ctx, s.name))
	granted := inBackground(func() error { _, err := session.Lock(ctx, s.name); return err })
	testcluster.Until(t, "it waits", func() bool { return must(s.direct.GetLock(ctx, s.name)).WaiterCount == 1 })
	defer s.proxy.hold(answers)()
	check(holder.Release(ctx))
	equal(t, "the wait", <-granted, nil)
}

func manySessions(t *testing.T, ctx context.Context, s scene) {
	var all, holding sync.WaitGroup
	holding.Add(maxSessionPipes + 1)
	for range maxSessionPipes + 1 {
		all.Go(func() {
			session := must(s.client.NewSession(ctx, lockstep.SessionOptions{TTL: time.Minute}))
			defer session.Close(ctx)
			lock := must(session.RLock(ctx, s.name))
			holding.Done()
			holding.Wait()
			check(lock.Release(ctx))
		})
	}
	holding.Wait()
	all.Wait()
	equal(t, "holders", must(s.direct.GetLock(ctx, s.name)).HolderCount, 0)
}

func lockWatch(t *testing.T, ctx context.Context, s scene) {
	reader := must(s.direct.RLock(ctx, s.name+"/a"))
	next := pull(t, s.client.WatchPrefix(ctx, s.name+"/"))
	change := must(next())
	equal(t, "the first", fmt.Sprint(change.Kind, change.Name, change.Shared, change.Token),
		fmt.Sprint(lockstep.LockPresent, reader.Name(), true, reader.Token()))
	s.proxy.cut()
	must(s.direct.Lock(ctx, "elsewhere"))
	check(reader.Release(ctx))
	check(must(s.direct.Lock(ctx, s.name+"/a")).Release(ctx))
	for _, kind := range []lockstep.LockChangeKind{lockstep.LockReleased, lockstep.LockAcquired, lockstep.LockReleased} {
		equal(t, "the next", must(next()).Kind, kind)
	}
	s.client.Close()
	_, err := next()
	equal(t, "a closed client ends it", errors.Is(err, lockstep.ErrClosed), true)
}

func cacheWatch(t *testing.T, ctx context.Context, s scene) {
	watching, stop := context.WithCancel(ctx)
	defer stop()
	cache, next := s.direct.Cache(s.name), pull(t, s.client.Cache(s.name).Watch(watching, "in/"))
	equal(t, "the first", must(next()).Kind, lockstep.CacheReset)
	s.proxy.cut()
	must(cache.Put(ctx, "out/a", []byte("other")))
	version := must(cache.Put(ctx, "in/a", []byte("new")))
	change := must(next())
	equal(t, "the write", fmt.Sprint(change.Kind, change.Key, change.Value, change.Version),
		fmt.Sprint(lockstep.CacheWritten, "in/a", []byte("new"), version))
	must(cache.Delete(ctx, "in/a"))
	for change.Kind == lockstep.CacheWritten {
		change = must(next())
	}
	equal(t, "the deletion", fmt.Sprint(change.Kind, change.Key), fmt.Sprint(lockstep.CacheDeleted, "in/a"))
	stop()
	_, err := next()
	equal(t, "its context ends it", err, context.Canceled)
	_, err = pull(t, s.client.Cache("absent").Watch(ctx, ""))()
	equal(t, "a refusal ends it", reasonOf(err), "NAMESPACE_NOT_FOUND")
}

func longWait(t *testing.T, ctx context.Context, s scene) {
	holder := must(s.direct.Lock(ctx, s.name))
	granted := inBackground(func() error { _, err := s.client.Lock(ctx, s.name); return err })
	testcluster.Until(t, "it waits", func() bool { return must(s.direct.GetLock(ctx, s.name)).WaiterCount == 1 })
	// By the end of this one, both have left their pipes.
	_, err := s.client.Lock(ctx, s.name, lockstep.Timeout(time.Second))
	equal(t, "a wait with a limit", errors.Is(err, lockstep.ErrLocked) && !errors.Is(err, lockstep.ErrUnknownOutcome), true)
	equal(t, "the waiters", must(s.direct.GetLock(ctx, s.name)).WaiterCount, 1)
	check(holder.Release(ctx))
	equal(t, "the wait without one", <-granted, nil)
}

func lostGrant(t *testing.T, ctx context.Context, s scene) {
	check(must(s.client.Lock(ctx, s.name)).Release(ctx))
	release := s.proxy.hold(answers)
	ended := inBackground(func() error {
		lock, err := s.client.Lock(ctx, s.name, lockstep.NoWait())
		if err != nil {
			return err
		}
		return lock.Release(ctx)
	})
	testcluster.Until(t, "it is granted", func() bool { return must(s.direct.GetLock(ctx, s.name)).HolderCount == 1 })
	s.proxy.cut()
	release()
	equal(t, "the lock", <-ended, nil)
	equal(t, "the holders", must(s.direct.GetLock(ctx, s.name)).HolderCount, 0)
}

func otherCalls(t *testing.T, ctx context.Context, s scene) {
	cache := s.client.Cache(s.name)
	check(cache.PutMany(ctx, map[string][]byte{"a": []byte("1"), "b": []byte("2")}, lockstep.TTL(time.Hour)))
	equal(t, "the transaction", must(cache.Transaction().If("a", lockstep.IfPresent()).Delete("a").Commit(ctx)) != nil, true)
	loaded := must(cache.GetOrLoad(ctx, "c", func(context.Context) ([]byte, error) { return []byte("3"), nil }))
	var found []string
	for item, err := range cache.Scan(ctx, "") {
		found = append(found, fmt.Sprint(item.Key, "=", string(item.Value), " ", item.TTL > 0, err))
	}
	equal(t, "the keys", fmt.Sprint(found, string(loaded)), "[b=2 true <nil> c=3 false <nil>]3")
	equal(t, "the description", must(cache.Describe(ctx)), must(newClient(t, protocols["gateway"](s.node)).Cache(s.name).Describe(ctx)))

	session := must(s.client.NewSession(ctx, lockstep.SessionOptions{}))
	defer session.Close(ctx)
	_, err := session.Barrier(ctx, s.name, 1<<32+1)
	equal(t, "a size that 32 bits would make 1", reasonOf(err), "INVALID_ARGUMENT")
	_, err = cache.Touch(ctx, "b", lockstep.TTL(-1))
	equal(t, "a negative TTL", reasonOf(err), "INVALID_ARGUMENT")
	must(cache.Touch(ctx, "b", lockstep.Forever()))
	_, err = cache.Put(ctx, "b", nil, lockstep.IfValue(nil))
	equal(t, "an empty value as the condition", err, lockstep.ErrConditionFailed)

	var keys []string
	for key := range maxAnswerBytes>>20 + 1 {
		keys = append(keys, fmt.Sprint(key))
		must(cache.Put(ctx, keys[key], make([]byte, 1<<20)))
	}
	equal(t, "more than one answer holds", len(must(cache.GetMany(ctx, keys...))), len(keys))
}

func wrongPort(t *testing.T, ctx context.Context, s scene) {
	config := configOf(s.node.HTTP...)
	config.RequestTimeout = 2 * time.Second
	_, err := newClient(t, config).GetLock(ctx, s.name)
	if !errors.Is(err, lockstep.ErrUnreachable) || !strings.Contains(err.Error(), "client port (7400)") {
		t.Errorf("got %v", err)
	}
}

func TestTLSAndTokens(t *testing.T) {
	ctx, nodes := testContext(t), testcluster.Deploy(t, "shop=lock use orders/*,cache use profiles", "guest=lock use guests/*")
	for name, value := range nodes.Users["shop"] {
		t.Setenv(name, value)
	}
	manual := must(os.ReadFile(testcluster.InCheckout("docs/use/go.md")))
	example := filepath.Join(t.TempDir(), "main.go")
	check(os.WriteFile(example, regexp.MustCompile("(?s)## gRPC.*?```go run\n(.*?)```").FindSubmatch(manual)[1], 0o600))
	if output, err := exec.CommandContext(ctx, "go", "run", example).CombinedOutput(); err != nil || !strings.Contains(string(output), "present") {
		t.Errorf("the manual's program: %v: %s", err, output)
	}

	config := must(ConfigFromEnv())
	config.TokenFile = filepath.Join(t.TempDir(), "token")
	use := func(token []byte) { check(os.WriteFile(config.TokenFile, token, 0o600)) }
	use([]byte("shop.0000"))
	client := newClient(t, config)
	profiles := client.Cache("profiles")
	_, err := profiles.Get(ctx, "ada")
	equal(t, "a wrong token", reasonOf(err), "UNAUTHENTICATED")
	use(must(os.ReadFile(nodes.Users["shop"]["LOCKSTEP_TOKEN_FILE"])))
	check(profiles.Declare(ctx, lockstep.NamespaceSettings{}))
	must(profiles.Put(ctx, "ada", nil))
	check(must(client.Lock(ctx, "orders/42")).Release(ctx))
	_, err = client.Lock(ctx, "guests/42")
	equal(t, "a lock without the right", reasonOf(err), "PERMISSION_DENIED")
	use(must(os.ReadFile(nodes.Users["guest"]["LOCKSTEP_TOKEN_FILE"])))
	_, err = profiles.Get(ctx, "ada")
	equal(t, "an open pipe does not keep the old token", reasonOf(err), "PERMISSION_DENIED")
	// To close its session.
	use(must(os.ReadFile(nodes.Users["shop"]["LOCKSTEP_TOKEN_FILE"])))
}
