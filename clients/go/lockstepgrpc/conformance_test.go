package lockstepgrpc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
	"github.com/lockstep-dev/lockstep/clients/go/internal/testcluster"
)

// step is one step of a case; clients/conformance/README.md explains them.
type step struct {
	Do, As, On, Task, Error string
	Expect, Until           json.RawMessage
	Steps                   []step
	Node                    *int
	Times                   int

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
	Cron               string
	TimeZone           string `json:"time_zone"`
	StartWithNext      bool   `json:"start_with_next"`

	Key, ID       string
	Values        []string
	Headers       map[string]string
	Delay         int64  `json:"delay_ms"`
	MaxBytes      int64  `json:"max_bytes"`
	MaxDeliveries uint32 `json:"max_deliveries"`
	SingleActive  bool   `json:"single_active"`

	MinBackoff          int64 `json:"min_backoff_ms"`
	MaxBackoff          int64 `json:"max_backoff_ms"`
	AttemptTimeout      int64 `json:"attempt_timeout_ms"`
	DeadLettersBlockKey bool  `json:"dead_letters_block_key"`
	DeletionProtection  bool  `json:"deletion_protection"`

	Fence     string
	By        int64
	TTLIfNew  int64  `json:"ttl_if_new_ms"`
	ClearTTL  bool   `json:"clear_ttl"`
	IfAbsent  bool   `json:"if_absent"`
	IfPresent bool   `json:"if_present"`
	IfVersion string `json:"if_version"`
}

type task struct {
	cancel context.CancelFunc
	result chan any
}

type run struct {
	t          *testing.T
	cluster    *testcluster.Cluster
	hasWatches bool
	client     *lockstep.Client
	// scope is the name of the queue, topic and namespace, and the prefix of other names.
	scope    string
	producer *lockstep.Producer
	made     sync.Map
	// followUps has the step `follow_up` of each delivery that has had one.
	followUps sync.Map
	tasks     map[string]task
	// broken has the step that repairs each node.
	broken map[int]string
}

// The gateway has no streams, and so no watches. On it, other cases run without the steps that watch.
const watchCase = "a watch reports holders, then changes"

func TestConformance(t *testing.T) {
	for protocol, configure := range protocols {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			cluster := testcluster.Start(t, 3)
			runCases(t, cluster, configure(cluster))
		})
	}
}

func runCases(t *testing.T, cluster *testcluster.Cluster, config lockstep.Config) {
	hasWatches := config.Transport != nil
	for _, file := range []string{"locks", "client_locks", "queues", "retries", "topics", "calendars", "cache", "faults"} {
		var cases map[string]json.RawMessage
		if err := json.Unmarshal(must(os.ReadFile(testcluster.InCheckout("clients/conformance/"+file+".json"))), &cases); err != nil {
			t.Fatal(err)
		}
		for at, name := range slices.Sorted(maps.Keys(cases)) {
			if name == watchCase && !hasWatches {
				continue
			}
			t.Run(name, func(t *testing.T) {
				var steps []step
				decoder := json.NewDecoder(bytes.NewReader(cases[name]))
				decoder.DisallowUnknownFields()
				if err := decoder.Decode(&steps); err != nil {
					t.Fatal(err)
				}
				r := &run{t: t, cluster: cluster, hasWatches: hasWatches, client: must(lockstep.NewClient(config)), scope: fmt.Sprint(file, at, "/")}
				r.tasks, r.broken = map[string]task{}, map[int]string{}
				r.producer = r.client.Queue(r.scope).Producer()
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
		if session, ok := made.(*lockstep.Session); ok {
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
			if r.hasWatches {
				r.step(ctx, s)
			}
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
	r.cluster.Do(r.t, what, node)
	switch what {
	case "kill":
		r.broken[node] = "start"
	case "pause":
		r.broken[node] = "resume"
	}
	if len(r.broken) == 0 {
		r.cluster.Do(r.t, "wait_ready")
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
		testcluster.Until(r.t, fmt.Sprintf("%s gives %s", s.Do, s.Until), func() bool { return same(r.outcome(ctx, s), s.Until) })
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
	for done := 1; done < s.Times && err == nil; done++ {
		result, err = r.perform(ctx, s)
	}
	switch {
	case errors.Is(err, lockstep.ErrSessionLost):
		return map[string]string{"error": "SESSION_LOST"}
	case reasonOf(err) != "":
		return map[string]string{"error": reasonOf(err)}
	case err != nil:
		return map[string]string{"error": err.Error()}
	}
	if shown, ok := result.(described); ok {
		r.made.Store(s.As, shown.made)
		return shown.description
	} else if s.As != "" {
		r.made.Store(s.As, result)
		return nil
	}
	return result
}

// described is the result of a step that makes something, and has a result to compare too.
type described struct{ made, description any }

var errNoSuchOperation = errors.New("no such operation")

func (r *run) perform(ctx context.Context, s step) (any, error) {
	on, _ := r.made.Load(s.On)
	if s.Do == "close" {
		return nil, on.(interface{ Close(context.Context) error }).Close(ctx)
	}
	for _, service := range []func(context.Context, step, any) (any, error){
		r.performOnLocks, r.performOnQueue, r.performOnTopic, r.performOnSchedule, r.performOnCache,
	} {
		if result, err := service(ctx, s, on); err != errNoSuchOperation {
			return result, err
		}
	}
	return nil, errNoSuchOperation
}

func inMillis(count int64) time.Duration {
	return time.Duration(count) * time.Millisecond
}
