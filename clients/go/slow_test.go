package lockstep

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// overtaken holds the first answer of a method back until the client has sent the method again, and all later ones for
// good. So only a client that leaves its first attempt open gets an answer.
func overtaken(t *testing.T, node *cluster, slow string) *Client {
	var calls atomic.Int32
	var once sync.Once
	isRepeated, isOver := make(chan struct{}), make(chan struct{})
	client := node.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if method != slow {
			forward(w)
		} else if calls.Add(1) == 1 {
			select {
			case <-isRepeated:
				forward(w)
			case <-isOver:
			}
		} else {
			once.Do(func() { close(isRepeated) })
			<-isOver
		}
	})
	t.Cleanup(func() { close(isOver) })
	return client
}

func TestSlowAnswers(t *testing.T) {
	node := startCluster(t, 1)
	for name, test := range map[string]func(*testing.T, *cluster){
		"a session is dated by the attempt that opened it":   lateOpening,
		"a late keep-alive counts, from when it was sent":    lateKeepAlive,
		"the client leaves a silent node, and its waits too": silentNode,
		"a slow wait is answered although other calls fail":  slowWait,
	} {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t, node) })
	}
}

func TestResizeLeavesNoFreshCopyBehind(t *testing.T) {
	var calls atomic.Int32
	var hasCopyEnded atomic.Bool
	isRepeated := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch calls.Add(1) {
		case 1:
			select {
			case <-isRepeated:
			case <-time.After(stepLimit):
			}
		case 2:
			close(isRepeated)
			time.Sleep(200 * time.Millisecond) // It is slower than the first one's answer.
			hasCopyEnded.Store(true)
		}
		_, _ = w.Write([]byte("{}"))
	}))
	defer server.Close()
	client := must(NewClient(Config{Endpoints: []string{server.URL}, RequestTimeout: requestLimit / 2}))
	if err := client.ResizeSemaphore(testContext(t), "pool", 2); err != nil || !hasCopyEnded.Load() {
		t.Fatal(err, hasCopyEnded.Load())
	}
}

func TestResizeNumbersItsAttemptsAlikeAndItsCallsApart(t *testing.T) {
	ids := make(chan string, 3)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ids <- r.Header.Get("Lockstep-Request-Id")
		if len(ids) == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = w.Write([]byte("{}"))
	}))
	defer server.Close()
	client := must(NewClient(Config{Endpoints: []string{server.URL}}))
	for size := 1; size <= 2; size++ {
		if err := client.ResizeSemaphore(testContext(t), "pool", size); err != nil {
			t.Fatal(err)
		}
	}
	own := client.gateway.ids.client
	if got := [3]string{<-ids, <-ids, <-ids}; got != [3]string{own + "/1/1", own + "/1/1", own + "/2/2"} {
		t.Fatal(got)
	}
}

func confirmedAt(session *Session) instant {
	session.mu.Lock()
	defer session.mu.Unlock()
	return session.confirmed
}

func lateOpening(t *testing.T, node *cluster) {
	client := overtaken(t, node, "OpenSession")
	session := newSession(t, client, time.Hour)
	if age := confirmedAt(session).elapsed(); age < client.gateway.patience() {
		t.Fatalf("its lease counts from %v ago", age)
	}
}

func lateKeepAlive(t *testing.T, node *cluster) {
	const ttl = 9 * time.Second
	client := overtaken(t, node, "KeepAlive")
	captureLog(client)
	session := newSession(t, client, ttl)
	opened := confirmedAt(session)
	until(t, "it is confirmed or lost", func() bool { return confirmedAt(session) != opened || session.Err() != nil })
	if age := confirmedAt(session).elapsed(); confirmedAt(session) == opened || age < ttl/6 {
		t.Fatalf("%v, and its lease counts from %v ago", session.Err(), age)
	}
}

func silentNode(t *testing.T, node *cluster) {
	ctx, direct := testContext(t), node.client()
	holder := must(newSession(t, direct, time.Hour).Lock(ctx, "silent"))
	isOver, waits := make(chan struct{}), make(chan struct{}, 1)
	silent := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		select {
		case waits <- struct{}{}:
		default:
		}
		<-isOver
	}))
	defer silent.Close()
	defer close(isOver)
	client := must(NewClient(Config{Endpoints: []string{node.HTTP[0], silent.URL}, RequestTimeout: requestLimit}))
	client.gateway.longPoll = time.Hour
	client.gateway.move(client.gateway.node(), 0)
	session := newSession(t, client, time.Hour)
	client.gateway.move(client.gateway.node(), 1)
	granted := inBackground(func() error { _, err := session.Lock(ctx, "silent"); return err })
	<-waits
	if !must(client.Validate(ctx, "silent", holder.Token())) || client.gateway.node().index != 0 {
		t.Fatal("it stays with the silent node")
	}
	if released, err := holder.Release(ctx), <-granted; released != nil || err != nil {
		t.Fatal(released, err)
	}
}

func slowWait(t *testing.T, node *cluster) {
	var failures atomic.Int32
	client := node.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if method == "GetLock" {
			failures.Add(1)
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		if method == "Acquire" {
			// The client moves on after each failure.
			for before, began := failures.Load(), time.Now(); failures.Load() < before+2 && time.Since(began) < stepLimit; {
				time.Sleep(poll)
			}
		}
		forward(w)
	})
	captureLog(client)
	ctx, cancel := context.WithTimeout(testContext(t), stepLimit)
	defer cancel()
	session := newSession(t, client, time.Hour)
	go client.gateway.repeat(ctx, call{method: lockService + "GetLock", request: fixed(nil)})
	if _, err := session.Lock(ctx, "slow"); err != nil {
		t.Fatal(err)
	}
}
