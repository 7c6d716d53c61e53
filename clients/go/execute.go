package lockstep

import (
	"context"
	"slices"
	"time"
)

const (
	// How long a write is tried at most: the cluster remembers its identity for a minute.
	longestWrite = 45 * time.Second
	// The cluster asks for this much time before a write is sent beside an attempt that is still open.
	shortestWritePatience = 500 * time.Millisecond
)

// operation is one of the cache's, in one of the fields after Identity.
type operation struct {
	Key       []byte    `json:"key"`
	Identity  identity  `json:"identity,omitzero"`
	Get       *struct{} `json:"get,omitzero"`
	Put       *mutation `json:"put,omitzero"`
	Delete    *mutation `json:"delete,omitzero"`
	Increment *mutation `json:"increment,omitzero"`
	Touch     *mutation `json:"touch,omitzero"`
}

// mutation has the fields of all operations that write.
type mutation struct {
	Value       []byte         `json:"value,omitempty"`
	By          signed         `json:"by,string,omitzero"`
	Lifetime    map[string]any `json:"lifetime,omitzero"`
	Condition   map[string]any `json:"condition,omitzero"`
	MarkLoading bool           `json:"markLoading,omitzero"`
}

// identity has a write take effect once, however often it is sent.
type identity struct {
	Client uint64 `json:"clientId,string"`
	Serial uint64 `json:"serial,string"`
	// IsRepeat says that an earlier attempt may have been carried out.
	IsRepeat bool          `json:"isRepeat,omitzero"`
	Patience time.Duration `json:"patienceMs"`
}

// operationResult has the field of its operation, or Failure.
type operationResult struct {
	Get struct {
		Value   []byte
		Version Version
	}
	Put, Delete, Touch writeResult
	Increment          struct {
		Value   int64 `json:"value,string"`
		Version Version
	}
	Failure *itemFailure
}

type writeResult struct {
	Written, Deleted, Touched bool
	Version                   Version
}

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
	if err := c.client.check(c.namespace); err != nil {
		return nil, err
	}
	g := c.client.gateway
	x := &execution{cache: c, onlyReads: operations[0].Get != nil, pending: slices.Clone(operations)}
	x.results = make([]operationResult, len(operations))
	for at := range x.pending {
		x.places = append(x.places, at)
		if !x.onlyReads {
			x.pending[at].Identity = identity{Client: c.client.id, Serial: c.client.writes.Add(1)}
		}
	}
	limited, cancel := context.WithTimeout(ctx, min(g.config.RequestTimeout, longestWrite))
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
		if x.hasEffect {
			err = inDoubt(err)
		}
		return nil, orCancelled(ctx, err)
	}
}

// round sends the pending operations. again says why some of them have to be sent again; err is final.
func (x *execution) round(ctx context.Context) (again, err error) {
	g := x.cache.client.gateway
	var answer struct{ Results []operationResult }
	var isRepeat bool
	c := call{method: cacheService + "Execute", answer: &answer, onlyReads: x.onlyReads}
	c.request = func() any { return x.request(ctx, isRepeat) }
	if !x.onlyReads {
		c.isRepeat, c.expires, c.patience = &isRepeat, true, max(g.patience(), shortestWritePatience)
	}
	from := g.node()
	if err = g.repeat(ctx, c); err == nil {
		err = checkCount(len(answer.Results), len(x.pending))
	}
	if err != nil {
		return nil, err
	}
	sent, places := x.pending, x.places
	x.pending, x.places = nil, nil
	for at, result := range answer.Results {
		failure := result.Failure.err()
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
	g.avoid(from, again)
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
