package lockstep

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// interceptor stands between a client and the node. It calls forward to pass the request on.
type interceptor func(method string, w http.ResponseWriter, forward func(http.ResponseWriter))

// through returns a client whose requests all pass the interceptor.
func (c *cluster) through(t *testing.T, intercept interceptor) *Client {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: c.HTTP[0]})
	proxy.Transport, proxy.ErrorLog = &http.Transport{}, log.New(io.Discard, "", 0)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		intercept(path.Base(r.URL.Path), w, func(w http.ResponseWriter) { proxy.ServeHTTP(w, r) })
	}))
	t.Cleanup(server.Close)
	return must(NewClient(Config{Endpoints: []string{server.URL}, RequestTimeout: requestLimit}))
}

func newSession(t *testing.T, client *Client, ttl time.Duration) *Session {
	session := must(client.NewSession(testContext(t), SessionOptions{TTL: ttl}))
	t.Cleanup(func() { session.lose("the test is over") })
	return session
}

func awaitLock(t *testing.T, client *Client, name string, holders, waiters int) {
	t.Helper()
	until(t, fmt.Sprintf("%s has %d holders and %d waiters", name, holders, waiters), func() bool {
		info := must(client.GetLock(testContext(t), name))
		return info.HolderCount == holders && info.WaiterCount == waiters
	})
}

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

func TestFaults(t *testing.T) {
	node := startCluster(t, 1)
	for name, test := range map[string]func(*testing.T, *cluster){
		"a holder that is cut off knows before the next one is granted": cutOffHolder,
		"an operation whose answer is lost takes effect once":           lostAnswers,
		"a grant that nobody heard of is undone":                        unheardGrant,
		"a wait that is repeated keeps its place":                       repeatedWait,
		"a long wait holds no answers back":                             longWait,
		"a release ends an upgrade, and outlives its context":           releaseDuringUpgrade,
		"a leader that is cut off stops, and leads again":               leadAgain,
		"an error says when an attempt may have taken effect":           doubtfulErrors,
		"bad arguments are refused":                                     badArguments,
	} {
		t.Run(name, func(t *testing.T) { test(t, node) })
	}
}

func cutOffHolder(t *testing.T, node *cluster) {
	ctx := testContext(t)
	var isCut atomic.Bool
	ann := newSession(t, node.through(t, func(_ string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if isCut.Load() {
			w.WriteHeader(http.StatusBadGateway)
		} else {
			forward(w)
		}
	}), 3*time.Second)
	first := must(ann.Lock(ctx, "cut"))
	work, cancel := first.Context(ctx)
	defer cancel()
	if first.Err() != nil || isClosed(first.Lost()) || work.Err() != nil {
		t.Fatal("it is lost at once")
	}
	isCut.Store(true)
	second := must(newSession(t, node.client(), 0).Lock(ctx, "cut"))
	if !isClosed(first.Lost()) || !errors.Is(first.Err(), ErrSessionLost) || second.Token() <= first.Token() {
		t.Fatalf("two holders: %v, tokens %d and %d", first.Err(), first.Token(), second.Token())
	}
	if <-work.Done(); ctx.Err() != nil || !errors.Is(first.Release(ctx), ErrSessionLost) {
		t.Fatal("the work went on, or the release hid the loss")
	}
}

func lostAnswers(t *testing.T, node *cluster) {
	ctx := testContext(t)
	var acquires, releases atomic.Int32
	client := node.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if method == "Acquire" && acquires.Add(1)%2 == 1 || method == "Release" && releases.Add(1)%2 == 1 {
			forward(httptest.NewRecorder())
			panic(http.ErrAbortHandler)
		}
		forward(w)
	})
	session := newSession(t, client, time.Minute)
	// An owner's holds are counted, so each operation that took effect twice would show.
	outer, inner := must(session.Lock(ctx, "once", Owner("me"))), must(session.Lock(ctx, "once", Owner("me")))
	for at, lock := range []*Lock{inner, outer} {
		if err := lock.Release(ctx); err != nil {
			t.Fatal(err)
		}
		if holders := must(client.GetLock(ctx, "once")).HolderCount; holders != 1-at {
			t.Fatalf("%d holders after %d releases", holders, at+1)
		}
	}
}

func unheardGrant(t *testing.T, node *cluster) {
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	granted := httptest.NewRecorder()
	var once sync.Once
	client := node.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if method != "Acquire" {
			forward(w)
			return
		}
		once.Do(func() { forward(granted); cancel() })
		w.WriteHeader(http.StatusBadGateway)
	})
	_, err := newSession(t, client, time.Hour).Lock(ctx, "unheard")
	if !errors.Is(err, context.Canceled) || granted.Code != http.StatusOK {
		t.Fatalf("%v, after HTTP %d", err, granted.Code)
	}
	awaitLock(t, client, "unheard", 0, 0)
}

func repeatedWait(t *testing.T, node *cluster) {
	ctx, direct := testContext(t), node.client()
	var acquires atomic.Int32
	client := node.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if method == "Acquire" {
			acquires.Add(1)
		}
		forward(w)
	})
	client.gateway.longPoll = 200 * time.Millisecond
	holder := must(newSession(t, direct, 0).Lock(ctx, "place"))
	early, late := newSession(t, client, 0), newSession(t, direct, 0)
	for at, session := range []*Session{early, late} {
		go session.Lock(ctx, "place")
		awaitLock(t, direct, "place", 1, at+1)
	}
	before := acquires.Load()
	until(t, "the wait is repeated", func() bool { return acquires.Load() >= before+2 })
	if err := holder.Release(ctx); err != nil {
		t.Fatal(err)
	}
	awaitLock(t, direct, "place", 1, 1)
	if next := must(direct.GetLock(ctx, "place")).Holders[0].Session; next != early.ID() {
		t.Fatalf("%v holds it instead of %v", next, early.ID())
	}
}

func longWait(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	session := newSession(t, client, time.Minute)
	holder := must(session.Lock(ctx, "long"))
	granted := make(chan error)
	go func() { _, err := session.Lock(ctx, "long"); granted <- err }()
	awaitLock(t, client, "long", 1, 1)
	// More operations on one lock than its shard keeps answers.
	failures := make(chan error)
	for range 30 {
		go func() {
			var err error
			for n := 0; n < 140 && err == nil; n++ {
				if _, err = session.Lock(ctx, "long", NoWait()); errors.Is(err, ErrLocked) {
					err = nil
				}
			}
			failures <- err
		}()
	}
	for range 30 {
		if err := <-failures; err != nil {
			t.Error(err)
		}
	}
	if err := holder.Release(ctx); err != nil || <-granted != nil {
		t.Fatal("the wait was not granted: ", err)
	}
}

func releaseDuringUpgrade(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	session := newSession(t, client, time.Hour)
	mine := must(session.RLock(ctx, "upgrade"))
	must(session.RLock(ctx, "upgrade"))
	upgraded := make(chan error)
	go func() { upgraded <- mine.Upgrade(ctx) }()
	awaitLock(t, client, "upgrade", 2, 1)
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	_ = mine.Release(cancelled)
	if err := <-upgraded; !errors.Is(err, ErrNotHeld) || !isClosed(mine.Lost()) {
		t.Fatal(err)
	}
	awaitLock(t, client, "upgrade", 1, 0)
}

func leadAgain(t *testing.T, node *cluster) {
	ctx := testContext(t)
	var isCut atomic.Bool
	client := node.through(t, func(_ string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if isCut.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		} else {
			forward(w)
		}
	})
	var tokens []uint64
	done := errors.New("done")
	err := client.Lead(ctx, "boss", nil, SessionOptions{TTL: 3 * time.Second}, func(ctx context.Context, l *Leadership) error {
		if tokens = append(tokens, l.Token()); len(tokens) > 1 {
			return done
		}
		isCut.Store(true)
		defer isCut.Store(false)
		<-ctx.Done()
		return ctx.Err()
	})
	if err != done || tokens[1] <= tokens[0] {
		t.Fatalf("%v, with the tokens %v", err, tokens)
	}
	awaitLock(t, client, "boss", 0, 0)
}

func doubtfulErrors(t *testing.T, node *cluster) {
	ctx := testContext(t)
	// Each request gets the next of these answers; "lost" is the node's own, which is dropped, and "" passes.
	script := make(chan string, 2)
	client := node.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		reason := ""
		if method != "KeepAlive" && method != "Abandon" && len(script) > 0 {
			reason = <-script
		}
		switch reason {
		case "":
			forward(w)
		case "lost":
			forward(httptest.NewRecorder())
			w.WriteHeader(http.StatusBadGateway)
		default:
			http.Error(w, fmt.Sprintf(`{"reason": %q, "message": "refused"}`, reason), http.StatusForbidden)
		}
	})
	session := newSession(t, client, time.Hour)
	held := must(session.Lock(ctx, "doubt"))
	resize := func() error { return client.ResizeSemaphore(ctx, "doubt/size", 2) }
	read := func() error { _, err := client.GetLock(ctx, "doubt"); return err }
	try := func() error { _, err := session.Lock(ctx, "doubt", NoWait()); return err }
	for at, test := range []struct {
		call          func() error
		first, second string
		isInDoubt     bool
	}{
		{resize, "OVERLOADED", "PERMISSION_DENIED", false},
		{resize, "lost", "PERMISSION_DENIED", true},
		{read, "lost", "PERMISSION_DENIED", false},
		{try, "lost", "", false},
		{try, "lost", "PERMISSION_DENIED", true},
		{func() error { return held.Downgrade(ctx) }, "lost", "PERMISSION_DENIED", true},
	} {
		script <- test.first
		script <- test.second
		err := test.call()
		if _, isRefusal := err.(*Error); !isRefusal || errors.Is(err, ErrUnknownOutcome) != test.isInDoubt {
			t.Errorf("case %d: got %v", at, err)
		}
	}
	if !held.Shared() {
		t.Error("a lock that may have been downgraded counts as exclusive")
	}
}

func TestNoAnswerIsInDoubtOnlyIfTheRequestWasSent(t *testing.T) {
	ctx, cancel := context.WithCancel(testContext(t))
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		cancel()
		panic(http.ErrAbortHandler)
	}))
	client := must(NewClient(Config{Endpoints: []string{server.URL}, RequestTimeout: requestLimit}))
	captureLog(client)
	sent := client.gateway.repeat(ctx, call{request: fixed(nil)})
	server.Close()
	ctx, cancel = context.WithCancel(testContext(t))
	defer cancel()
	unsent := client.gateway.repeat(ctx, call{request: fixed(nil), onFailure: func(error) { cancel() }})
	if !errors.Is(sent, ErrUnreachable) || !errors.Is(sent, ErrUnknownOutcome) ||
		!errors.Is(unsent, ErrUnreachable) || errors.Is(unsent, ErrUnknownOutcome) {
		t.Fatal(sent, unsent)
	}
}

func TestAFullClusterIsCalledFull(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusTooManyRequests)
		_, _ = io.WriteString(w, `{"code": "resource_exhausted", "reason": "MEMORY_LOW", "message": "no room"}`)
	}))
	defer server.Close()
	client := must(NewClient(Config{Endpoints: []string{server.URL}, RequestTimeout: requestLimit}))
	captureLog(client)
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	err := client.gateway.repeat(ctx, call{request: fixed(nil), onFailure: func(error) { cancel() }})
	if !errors.Is(err, ErrUnreachable) || err.Error() != "lockstep: the cluster is full: no room (MEMORY_LOW)" {
		t.Fatal(err)
	}
}

func TestThePauseAfterAFailedRunDoubles(t *testing.T) {
	daily, brisk := &Run{Length: 24 * time.Hour}, &Run{Length: time.Second}
	pauses := fmt.Sprint(daily.pauseAfter(0), daily.pauseAfter(jobRetryPause), daily.pauseAfter(time.Hour), brisk.pauseAfter(0))
	if pauses != "5s 10s 5m0s 1s" {
		t.Fatal(pauses)
	}
}

func badArguments(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	session := newSession(t, client, 0)
	_, empty := session.Lock(ctx, "")
	_, none := session.LockAll(ctx, nil)
	_, short := client.NewSession(ctx, SessionOptions{TTL: time.Nanosecond})
	for _, err := range []error{empty, none, short} {
		if reasonOf(err) != "INVALID_ARGUMENT" {
			t.Errorf("got %v", err)
		}
	}
	_, parties := session.Barrier(ctx, "bad", -1)
	for _, err := range []error{
		parties, client.ResizeSemaphore(ctx, "bad", -1),
		client.Queue("bad").Create(ctx, QueueSettings{Partitions: -1}), client.Cache("bad").Create(ctx, NamespaceSettings{MaxBytes: -1}),
	} {
		if reasonOf(err) != "INVALID_ARGUMENT" || !strings.Contains(err.Error(), " must not be negative, and is -1") {
			t.Errorf("got %v", err)
		}
	}
	_, binary := session.Lock(ctx, "\xff")
	_, noPermits := session.Semaphore(ctx, "bad", 3, 0)
	if binary == nil || noPermits == nil {
		t.Errorf("got %v and %v", binary, noPermits)
	}
}

func TestALateKeepAliveRevivesNothing(t *testing.T) {
	// As after a pause of the process: the lease is over, and no goroutine has run since.
	session := &Session{ttl: time.Nanosecond, confirmed: now()}
	session.ctx, session.cancel = context.WithCancel(context.Background())
	hold := session.newHold(grant{})
	until(t, "the clock moves", func() bool { return session.confirmed.elapsed() > session.ttl })
	session.confirm(now(), time.Hour)
	if !errors.Is(hold.Err(), ErrSessionLost) || !isClosed(hold.Lost()) {
		t.Fatal("it is still held")
	}
}

func TestNoPendingSerialIsAcknowledged(t *testing.T) {
	var s serials
	for n := 1; n <= 600; n++ {
		if serial := s.begin(); n != 2 && n != 3 && n != 50 {
			s.finish(serial)
		}
	}
	below, ranges := s.acknowledged()
	if below != 2 || !reflect.DeepEqual(ranges, []serialRange{{First: 4, Last: 49}, {First: 51, Last: 600}}) {
		t.Fatal(below, ranges)
	}
}
