package lockstep

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"sort"
	"sync"
	"testing"
	"time"
)

// step is one step of a case; clients/conformance/README.md explains them.
type step struct {
	Do, As, On, Task, Error string
	Expect, Until           json.RawMessage
	Steps                   []step
	Node                    *int

	Name, Owner, Value string
	Names              []string
	Shared             bool
	Size, Permits      int
	Priority           int32
	TTL                int64  `json:"ttl_ms"`
	Wait               *int64 `json:"wait_ms"`
	MaxHold            int64  `json:"max_hold_ms"`
	Every              int64  `json:"every_ms"`
	CatchUp            *int   `json:"catch_up"`
}

type task struct {
	cancel context.CancelFunc
	result chan any
}

type run struct {
	t       *testing.T
	cluster *cluster
	client  *Client
	scope   string
	made    sync.Map
	tasks   map[string]task
	// broken has the step that repairs each node.
	broken map[int]string
}

// The gateway has no streams, and so this client has no watches. Other cases run without the steps that watch.
const watchCase = "a watch reports holders, then changes"

func TestConformance(t *testing.T) {
	cluster := startCluster(t, 3)
	for _, file := range []string{"locks", "client_locks", "faults"} {
		var cases map[string]json.RawMessage
		if err := json.Unmarshal(must(os.ReadFile("../conformance/"+file+".json")), &cases); err != nil {
			t.Fatal(err)
		}
		var names []string
		for name := range cases {
			names = append(names, name)
		}
		sort.Strings(names)
		for at, name := range names {
			var firsts []struct{ Do string }
			// Cases of queues and the cache open no session.
			if _ = json.Unmarshal(cases[name], &firsts); firsts[0].Do != "session" || name == watchCase {
				continue
			}
			t.Run(name, func(t *testing.T) {
				var steps []step
				if err := json.Unmarshal(cases[name], &steps); err != nil {
					t.Fatal(err)
				}
				r := &run{t: t, cluster: cluster, client: cluster.client(), scope: fmt.Sprint(file, at, "/")}
				r.tasks, r.broken = map[string]task{}, map[int]string{}
				defer r.cleanUp()
				r.steps(testContext(t), steps, 0)
				if len(r.tasks) != 0 {
					t.Errorf("tasks are left: %v", r.tasks)
				}
			})
		}
	}
}

func (r *run) cleanUp() {
	for node, repair := range r.broken {
		r.fault(repair, node)
	}
	r.made.Range(func(_, made any) bool {
		if session, ok := made.(*Session); ok {
			_ = session.Close(context.Background())
		}
		return true
	})
	r.client.Close()
}

func (r *run) steps(ctx context.Context, steps []step, node int) {
	for _, s := range steps {
		switch s.Do {
		case "watch", "next_change":
		case "each_node":
			for at := range r.cluster.HTTP {
				r.steps(ctx, s.Steps, at)
			}
		case "kill", "start", "pause", "resume":
			if s.Node != nil {
				node = *s.Node
			}
			r.fault(s.Do, node)
		default:
			r.step(ctx, s)
		}
	}
}

func (r *run) fault(what string, node int) {
	delete(r.broken, node)
	r.cluster.do(r.t, what, node)
	switch what {
	case "kill":
		r.broken[node] = "start"
	case "pause":
		r.broken[node] = "resume"
	}
	if len(r.broken) == 0 {
		r.cluster.do(r.t, "wait_ready")
	}
}

func (r *run) step(ctx context.Context, s step) {
	if s.Task != "" {
		ctx, cancel := context.WithCancel(ctx)
		started := task{cancel, make(chan any, 1)}
		r.tasks[s.Task] = started
		go func() { started.result <- r.outcome(ctx, s) }()
		return
	}
	if s.Until != nil {
		until(r.t, fmt.Sprintf("%s gives %s", s.Do, s.Until), func() bool { return same(r.outcome(ctx, s), s.Until) })
		return
	}
	expected := s.Expect
	var found any
	if started, ok := r.tasks[s.On]; ok {
		delete(r.tasks, s.On)
		defer started.cancel()
		if s.Do == "cancel" {
			started.cancel()
			s.Error = context.Canceled.Error()
		}
		found = <-started.result
	} else {
		found = r.outcome(ctx, s)
	}
	if s.Error != "" {
		expected = must(json.Marshal(map[string]string{"error": s.Error}))
	}
	if !same(found, expected) {
		r.t.Fatalf("%s on %q of %q: got %v, want %s", s.Do, s.On, s.Name, found, expected)
	}
}

func same(found any, expected json.RawMessage) bool {
	var got, want any
	_ = json.Unmarshal(must(json.Marshal(found)), &got)
	_ = json.Unmarshal(expected, &want)
	return reflect.DeepEqual(got, want)
}

func (r *run) outcome(ctx context.Context, s step) any {
	result, err := r.perform(ctx, s)
	switch {
	case errors.Is(err, ErrSessionLost):
		return map[string]string{"error": "SESSION_LOST"}
	case reasonOf(err) != "":
		return map[string]string{"error": reasonOf(err)}
	case err != nil:
		return map[string]string{"error": err.Error()}
	case s.Do == "due":
		r.made.Store(s.As, result)
		return result.(*Run) != nil
	case s.As != "":
		r.made.Store(s.As, result)
		return nil
	}
	return result
}

// held is what locks, permits and leads have in common.
type held interface {
	Name() string
	Token() uint64
	Err() error
	Renew(context.Context) error
	Release(context.Context) error
}

func (r *run) perform(ctx context.Context, s step) (any, error) {
	on, _ := r.made.Load(s.On)
	name, options := r.scope+s.Name, []Option{Owner(s.Owner)}
	if s.Wait != nil {
		options = append(options, Timeout(time.Duration(*s.Wait)*time.Millisecond))
	}
	if s.MaxHold != 0 {
		options = append(options, MaxHold(time.Duration(s.MaxHold)*time.Millisecond))
	}
	if s.CatchUp != nil {
		options = append(options, CatchUp(*s.CatchUp))
	}
	switch s.Do {
	case "session":
		return r.client.NewSession(ctx, SessionOptions{TTL: time.Duration(s.TTL) * time.Millisecond, Priority: s.Priority})
	case "close":
		return nil, on.(*Session).Close(ctx)
	case "lock":
		if s.Shared {
			return on.(*Session).RLock(ctx, name, options...)
		}
		return on.(*Session).Lock(ctx, name, options...)
	case "lock_many":
		return nil, r.lockMany(ctx, on.(*Session), s.Names, options)
	case "semaphore":
		return on.(*Session).Semaphore(ctx, name, s.Size, s.Permits, options...)
	case "barrier":
		_, err := on.(*Session).Barrier(ctx, name, s.Size)
		return nil, err
	case "lead":
		return on.(*Session).Campaign(ctx, name, []byte(s.Value))
	case "proclaim":
		return nil, on.(*Leadership).Proclaim(ctx, []byte(s.Value))
	case "upgrade":
		return nil, on.(*Lock).Upgrade(ctx, options...)
	case "downgrade":
		return nil, on.(*Lock).Downgrade(ctx)
	case "renew":
		return nil, on.(held).Renew(ctx)
	case "release":
		return nil, on.(held).Release(ctx)
	case "is_held":
		return on.(held).Err() == nil, nil
	case "validate":
		return r.client.Validate(ctx, on.(held).Name(), on.(held).Token())
	case "tokens_grow":
		return r.tokensGrow(s.Names), nil
	case "get_lock":
		info, err := r.client.GetLock(ctx, name)
		return map[string]int{"holders": len(info.Holders), "waiters": len(info.Waiters)}, err
	case "observe":
		return r.client.Observe(name), nil
	case "next_leader":
		leader, err := on.(*Observer).Next(ctx)
		if leader == nil {
			return nil, err
		}
		return string(leader.Value), err
	}
	return r.performWithoutSession(ctx, s, on, options)
}

func (r *run) performWithoutSession(ctx context.Context, s step, on any, options []Option) (any, error) {
	name, every := r.scope+s.Name, time.Duration(s.Every)*time.Millisecond
	switch s.Do {
	case "client_lock":
		return r.client.Lock(ctx, name, options...)
	case "end_session_of":
		// Behind the session's back, as an administrator would.
		request := fixed(map[string]any{"sessionId": fmt.Sprint(uint64(on.(*Lock).session.ID())), "atOnce": true})
		return nil, r.client.gateway.request(ctx, call{method: sessionService + "CloseSession", request: request})
	case "opposite_order":
		return r.oppositeOrder(ctx, r.scope+s.Names[0], r.scope+s.Names[1], every)
	case "resize":
		return nil, r.client.ResizeSemaphore(ctx, name, s.Size)
	case "due":
		return r.client.Job(name, every, options...).Due(ctx)
	case "next_run":
		return r.client.Job(name, every, options...).Next(ctx)
	case "complete":
		return nil, on.(*Run).Complete(ctx)
	case "periods_apart":
		early, _ := r.made.Load(s.Names[0])
		late, _ := r.made.Load(s.Names[1])
		return float64(late.(*Run).Start.Sub(early.(*Run).Start)) / float64(every), nil
	}
	return nil, fmt.Errorf("no such operation: %s", s.Do)
}

func (r *run) oppositeOrder(ctx context.Context, a, b string, every time.Duration) (victims int, err error) {
	var bothHold sync.WaitGroup
	bothHold.Add(2)
	nest := func(first, second string) <-chan error {
		return inBackground(func() error {
			if every > 0 {
				defer must(r.client.Job(first, every).Next(ctx)).Release(ctx)
			} else {
				defer must(r.client.Lock(ctx, first)).Release(ctx)
			}
			bothHold.Done()
			bothHold.Wait()
			inner, err := r.client.Lock(ctx, second)
			if err != nil {
				return err
			}
			return inner.Release(ctx)
		})
	}
	for _, ended := range []<-chan error{nest(a, b), nest(b, a)} {
		if failure := <-ended; errors.Is(failure, ErrDeadlock) {
			victims++
		} else if failure != nil {
			err = failure
		}
	}
	return victims, err
}

func (r *run) lockMany(ctx context.Context, session *Session, names []string, options []Option) error {
	var specs []LockSpec
	for _, name := range names {
		specs = append(specs, LockSpec{Name: r.scope + name})
	}
	locks, err := session.LockAll(ctx, specs, options...)
	for at, lock := range locks {
		r.made.Store(names[at], lock)
	}
	return err
}

func (r *run) tokensGrow(names []string) bool {
	var last uint64
	for _, name := range names {
		made, _ := r.made.Load(name)
		if made.(held).Token() <= last {
			return false
		}
		last = made.(held).Token()
	}
	return true
}
