package lockstep

import (
	"context"
	"slices"
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

const (
	// How long a write is tried at most: the cluster remembers its identity for a minute.
	longestWrite = 45 * time.Second
	// The cluster asks for this much time before a write is sent beside an attempt that is still open.
	shortestWritePatience = 500 * time.Millisecond
)

// A transport knows these too.
type (
	operation       = transport.Operation
	mutation        = transport.Mutation
	operationResult = transport.Result
)

type executeRequest struct {
	Namespace  string      `json:"namespace"`
	Operations []operation `json:"operations"`
}

func getOperation(key string) operation {
	return operation{Key: []byte(key), Get: &struct{}{}}
}

// execution is operations on different keys that fit into one request: only reads, or only writes.
type execution struct {
	cache     *Cache
	onlyReads bool
	results   []operationResult
	// pending are those without a result, and places says where each result belongs.
	pending []operation
	places  []int
	// hasEffect says that one of the writes may have been carried out.
	hasEffect bool
}

// executeOne carries out an operation.
func (c *Cache) executeOne(ctx context.Context, one operation) (operationResult, error) {
	return first(c.execute(ctx, []operation{one}))
}

// execute carries out operations within the request timeout, each once, and repeats those that fail for now.
func (c *Cache) execute(ctx context.Context, operations []operation) ([]operationResult, error) {
	if err := c.client.check(c.namespace, c.fenceLock()); err != nil {
		return nil, err
	}
	g := c.client.gateway
	x := &execution{cache: c, onlyReads: operations[0].Get != nil, pending: slices.Clone(operations)}
	x.results = make([]operationResult, len(operations))
	for at := range x.pending {
		x.places = append(x.places, at)
		if !x.onlyReads {
			x.pending[at].Identity = transport.Identity{Client: c.client.id, Serial: c.client.writes.Add(1)}
			x.pending[at].Fence = c.fence
		}
	}
	end := time.Now().Add(min(g.config.RequestTimeout, longestWrite))
	if len(operations) == 1 && g.links != nil {
		if isDone, err := x.tryMerged(ctx, end); err != nil {
			return nil, x.explain(ctx, err)
		} else if isDone {
			return x.results, nil
		}
	}
	limited, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	for failures := 1; ; failures++ {
		again, err := x.round(limited)
		if again == nil && err == nil {
			return x.results, nil
		} else if err == nil && sleep(limited, pauseAfter(failures, again)) {
			continue
		} else if err == nil {
			err = givenUp(again)
		}
		return nil, x.explain(ctx, err)
	}
}

// explain returns what the caller hears of a final error.
func (x *execution) explain(ctx context.Context, err error) error {
	if x.hasEffect {
		err = inDoubt(err)
	}
	return orCancelled(ctx, err)
}

func (x *execution) patience() time.Duration {
	if x.onlyReads {
		return x.cache.client.gateway.patience()
	}
	return max(x.cache.client.gateway.patience(), shortestWritePatience)
}

// tryMerged makes the first attempt at a single operation, in one message with those of other callers. Unless the operation
// gets a result of its own, it goes on in requests of its own: so no caller hears of another's mistake.
func (x *execution) tryMerged(ctx context.Context, end time.Time) (isDone bool, err error) {
	g := x.cache.client.gateway
	call := &transport.CacheCall{Namespace: x.cache.namespace, Operation: x.pending[0], Deadline: end}
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(end) {
		call.Deadline = deadline
	}
	from := g.node()
	send := func(ctx context.Context, link transport.Link, attempt *transport.Piped) (err error) {
		x.results[0], err = link.Execute(ctx, attempt, call)
		return err
	}
	isInDoubt, err := g.pipe(ctx, from, min(x.patience(), time.Until(end)), false, send)
	if err != nil {
		x.hasEffect = isInDoubt && !x.onlyReads
		x.pending[0].Identity.IsRepeat = x.hasEffect
		return false, nil
	}
	again, err := x.take(from, x.results, false)
	return again == nil, err
}

// round sends the pending operations. again says why some of them have to be sent again; err is final.
func (x *execution) round(ctx context.Context) (again, err error) {
	g := x.cache.client.gateway
	var answer struct{ Results []operationResult }
	var isRepeat bool
	c := call{method: cacheService + "Execute", answer: &answer, onlyReads: x.onlyReads, patience: x.patience()}
	c.request = func() any { return x.request(ctx, isRepeat) }
	if !x.onlyReads {
		c.isRepeat, c.expires = &isRepeat, true
	}
	from := g.node()
	if err = g.repeat(ctx, c); err == nil {
		err = checkCount(len(answer.Results), len(x.pending))
	}
	if err != nil {
		return nil, err
	}
	return x.take(from, answer.Results, isRepeat)
}

// take sorts out the results of the pending operations, and returns as round does.
func (x *execution) take(from *node, results []operationResult, isRepeat bool) (again, err error) {
	sent, places := x.pending, x.places
	x.pending, x.places = nil, nil
	for at, result := range results {
		failure := errorOf(result.Failure)
		mayBeDone := !x.onlyReads && (failure == nil || isRepeat || mayHaveActed(failure) || reasonOf(failure) == "OUTCOME_FORGOTTEN")
		x.hasEffect = x.hasEffect || mayBeDone
		switch {
		case failure == nil:
			x.results[places[at]] = result
		case mayPass(failure):
			sent[at].Identity.IsRepeat = sent[at].Identity.IsRepeat || mayBeDone
			x.pending, x.places, again = append(x.pending, sent[at]), append(x.places, places[at]), failure
		default:
			err = failure
		}
	}
	x.cache.client.gateway.avoid(from, again)
	return again, err
}

// request is the body of one attempt.
func (x *execution) request(ctx context.Context, isRepeat bool) executeRequest {
	request := executeRequest{Namespace: x.cache.namespace, Operations: slices.Clone(x.pending)}
	if !x.onlyReads {
		end, _ := ctx.Deadline()
		// 0 would stand for the longest.
		patience := max(time.Until(end), time.Millisecond)
		for at := range request.Operations {
			id := &request.Operations[at].Identity
			id.IsRepeat, id.Patience = id.IsRepeat || isRepeat, patience
		}
	}
	return request
}
