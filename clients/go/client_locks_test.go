package lockstep

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// logged keeps what a client logs.
type logged struct {
	mu   sync.Mutex
	text string
}

func captureLog(client *Client) *logged {
	l := &logged{}
	client.gateway.config.Logf = func(format string, args ...any) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.text += fmt.Sprintf(format+"\n", args...)
	}
	client.gateway.outage.logf = client.gateway.config.Logf
	return l
}

func (l *logged) count(words string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text, words)
}

func TestClient(t *testing.T) {
	node := startCluster(t, 1)
	for name, test := range map[string]func(*testing.T, *cluster){
		"Lead reports a wrong address":                               wrongAddress,
		"a wait outlasts an outage, which is logged once":            loggedOutage,
		"a standby outlasts a token's lapse":                         lapsedToken,
		"Release and Close work after a signal":                      cleanupAfterSignal,
		"a goroutine neither waits for itself nor gets in twice":     ownLock,
		"a lock that was handed on is waited for":                    handedOnLock,
		"a holder is not held up by its waiters":                     crowdedLock,
		"a wait ends with the goroutine's other locks":               nestedLoss,
		"a failed run is repeated, and a signal loses no completion": jobRuns,
		"a period that is far away is reported":                      farPeriod,
	} {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t, node) })
	}
}

func resign(context.Context, *Leadership) error { return nil }

func inBackground(work func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- work() }()
	return done
}

func lockAndRelease(ctx context.Context, client *Client, name string) <-chan error {
	return inBackground(func() error {
		lock, err := client.Lock(ctx, name)
		if err != nil {
			return err
		}
		return lock.Release(ctx)
	})
}

func wrongAddress(t *testing.T, node *cluster) {
	for _, endpoint := range []string{node.Endpoints[0], "https://" + node.HTTP[0]} {
		client := must(NewClient(Config{Endpoints: []string{endpoint}, RequestTimeout: time.Second}))
		log := captureLog(client)
		ctx, cancel := context.WithCancel(testContext(t))
		ended := inBackground(func() error { return client.Lead(ctx, "wrong", nil, SessionOptions{}, resign) })
		until(t, "the address is logged", func() bool { return log.count(endpoint) > 0 })
		cancel()
		if err := <-ended; err != context.Canceled {
			t.Error(err)
		}
	}
}

func loggedOutage(t *testing.T, node *cluster) {
	var isBack atomic.Bool
	client := node.through(t, func(_ string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if isBack.Load() {
			forward(w)
		} else {
			w.WriteHeader(http.StatusBadGateway)
		}
	})
	defer client.Close()
	ctx, log := testContext(t), captureLog(client)
	locked := lockAndRelease(ctx, client, "outage")
	led := inBackground(func() error { return client.Lead(ctx, "outage/lead", nil, SessionOptions{}, resign) })
	until(t, "it is logged", func() bool { return log.count("HTTP 502") > 0 })
	isBack.Store(true)
	if <-locked != nil || <-led != nil || log.count("HTTP 502") != 1 || log.count("answers again") == 0 {
		t.Fatal(log.text)
	}
}

func lapsedToken(t *testing.T, node *cluster) {
	var acquires, reads atomic.Int32
	client := node.through(t, func(method string, w http.ResponseWriter, forward func(http.ResponseWriter)) {
		if method == "Acquire" && acquires.Add(1) <= 3 || method == "GetLock" && reads.Add(1) <= 3 {
			http.Error(w, `{"reason": "UNAUTHENTICATED", "message": "the token has expired"}`, http.StatusUnauthorized)
		} else {
			forward(w)
		}
	})
	client.gateway.config.TokenFile = write(t.TempDir()+"/token", "late")
	err := client.Lead(testContext(t), "lapse", nil, SessionOptions{}, func(ctx context.Context, _ *Leadership) error {
		_, err := client.Observe("lapse").Next(ctx)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func cleanupAfterSignal(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	session := newSession(t, client, time.Hour)
	released, _ := must(session.Lock(ctx, "signal/a")), must(session.Lock(ctx, "signal/b"))
	signalled, cancel := context.WithCancel(ctx)
	cancel()
	if err := released.Release(signalled); err != nil || must(client.Validate(ctx, "signal/a", released.Token())) {
		t.Error("it is not released: ", err)
	}
	if err := session.Close(signalled); err != nil {
		t.Fatal(err)
	}
	awaitLock(t, client, "signal/b", 0, 0)
}

func ownLock(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	lock := must(client.Lock(ctx, "own"))
	soon, cancel := context.WithTimeout(ctx, poll)
	defer cancel()
	_, untilDeadline := client.Lock(soon, "own")
	_, untilTimeout := client.Lock(ctx, "own", Timeout(poll))
	lock.session.owners.selfWait = poll
	_, waiting := client.Lock(ctx, "own")
	for _, err := range []error{untilDeadline, untilTimeout, waiting} {
		if !errors.Is(err, ErrDeadlock) {
			t.Fatal(untilDeadline, untilTimeout, waiting)
		}
	}
	if _, trying := client.Lock(ctx, "own", NoWait()); !errors.Is(trying, ErrLocked) {
		t.Fatal(trying)
	}
	if err := lock.Release(ctx); err != nil || lock.session.owners.holdsAny(goroutineID()) {
		t.Fatal("it is remembered: ", err)
	}
	lock = must(client.Lock(ctx, "own"))
	waiter := lockAndRelease(ctx, client, "own")
	awaitLock(t, client, "own", 1, 1)
	client.Close()
	if err := <-waiter; err != errClientClosed || lock.Err() == nil {
		t.Fatal(err)
	}
	awaitLock(t, client, "own", 0, 0)
}

// net/http serves all requests of a connection in one goroutine, and a handler may leave the release to another.
func handedOnLock(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	handedOn := make(chan *Lock)
	twice := inBackground(func() error {
		handedOn <- must(client.Lock(ctx, "handed"))
		_, err := client.Lock(ctx, "handed")
		return err
	})
	first := <-handedOn
	until(t, "it waits or fails", func() bool {
		return len(twice) > 0 || must(client.GetLock(ctx, "handed")).WaiterCount == 1
	})
	if released, err := first.Release(ctx), <-twice; released != nil || err != nil {
		t.Fatal(released, err)
	}
}

func crowdedLock(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	outer := must(client.RLock(ctx, "crowd"))
	admission := outer.session.admission
	admission.common, admission.reserved, admission.tries = make(places, 1), nil, nil
	writer := lockAndRelease(ctx, client, "crowd")
	awaitLock(t, client, "crowd", 1, 1)
	releaseAll(ctx, []*Lock{outer, must(client.RLock(ctx, "crowd"))})
	if err := <-writer; err != nil {
		t.Fatal(err)
	}
}

func nestedLoss(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	busy := must(client.Lock(ctx, "nested/inner"))
	nested := inBackground(func() error {
		must(client.Lock(ctx, "nested/outer"))
		_, err := client.Lock(ctx, "nested/inner")
		return err
	})
	awaitLock(t, client, "nested/inner", 1, 1)
	busy.session.lose("the test ends it")
	if err := <-nested; !errors.Is(err, ErrSessionLost) {
		t.Fatal(err)
	}
}

func farPeriod(t *testing.T, node *cluster) {
	const year, words = 366 * 24 * time.Hour, "more than a period"
	ctx, client := testContext(t), node.client()
	defer client.Close()
	// This period has just begun, whatever the date.
	offset := time.Duration(time.Now().Unix()-60) * time.Second % year
	log, yearly := captureLog(client), client.Job("job/far", year, Offset(offset))
	if err := must(yearly.Next(ctx)).Complete(ctx); err != nil || must(yearly.Due(ctx)) != nil || log.count(words) != 0 {
		t.Fatal(err, log.text)
	}
	if must(client.Job("job/far", time.Minute).Due(ctx)) != nil || log.count(words) != 1 {
		t.Fatal(log.text)
	}
}

func jobRuns(t *testing.T, node *cluster) {
	const period, offset = 100 * time.Millisecond, 30 * time.Millisecond
	ctx, client := testContext(t), node.client()
	defer client.Close()
	log, job := captureLog(client), client.Job("job", period, Offset(offset), CatchUp(10_000))
	signalled, cancel := context.WithCancel(ctx)
	defer cancel()
	var starts []int64
	err := job.Run(signalled, func(_ context.Context, run *Run) error {
		switch starts = append(starts, run.Start.UnixMilli()); len(starts) {
		case 1:
			return errors.New("the database is away")
		case 3:
			cancel()
		}
		return nil
	})
	starts = append(starts, must(job.Next(ctx)).Start.UnixMilli())
	first := starts[0]/100*100 + 30
	if err != context.Canceled || !reflect.DeepEqual(starts, []int64{first, first, first + 100, first + 200}) ||
		log.count("the database is away") != 1 {
		t.Fatal(err, starts, log.text)
	}
	for name, wrong := range map[string]Option{"Offset": Offset(period), "CatchUp": CatchUp(-1), "MaxHold": MaxHold(0)} {
		if _, err := client.Job("job/wrong", period, wrong).Next(ctx); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
