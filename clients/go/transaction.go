package lockstep

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

// Transaction checks conditions, and then carries out its operations in order, all at one moment or none. Its keys must be
// in one shard: see NamespaceSettings.OneShard. Unlike the other types, it is for one goroutine.
type Transaction struct {
	cache      *Cache
	conditions []keyCondition
	operations []operation
	// err is the first mistake in building it.
	err error
}

type keyCondition struct {
	Key       []byte         `json:"key"`
	Condition map[string]any `json:"condition"`
}

// Result is what an operation of a transaction gave.
type Result struct {
	// Entry is what Get has read; nil if the key has no value.
	Entry *Entry
	// Sum is that of Increment.
	Sum int64
	// Changed is false for Get, and for a Delete or Touch that found no value.
	Changed bool
}

// Transaction begins a transaction. Nothing is sent before Commit.
func (c *Cache) Transaction() *Transaction {
	return &Transaction{cache: c}
}

// If adds a condition. IfVersion holds only for a key that has a value.
func (t *Transaction) If(key string, condition Condition) *Transaction {
	if condition.wire != nil {
		t.conditions = append(t.conditions, keyCondition{[]byte(key), condition.wire})
	}
	return t
}

// Get reads a key.
func (t *Transaction) Get(key string) *Transaction {
	return t.add(getOperation(key), nil)
}

// Put writes a key. Do not change value before Commit has returned.
func (t *Transaction) Put(key string, value []byte, lifetime ...Lifetime) *Transaction {
	put := &mutation{Value: value}
	return t.add(operation{Key: []byte(key), Put: put}, applyAll(put, lifetime))
}

// Delete deletes a key.
func (t *Transaction) Delete(key string) *Transaction {
	return t.add(operation{Key: []byte(key), Delete: &mutation{}}, nil)
}

// Increment adds to a value in decimal digits.
func (t *Transaction) Increment(key string, by int64, lifetime ...Lifetime) *Transaction {
	increment := &mutation{By: transport.Signed(by)}
	return t.add(operation{Key: []byte(key), Increment: increment}, applyAll(increment, lifetime))
}

// Touch changes how long a value lives.
func (t *Transaction) Touch(key string, lifetime Lifetime) *Transaction {
	return t.add(operation{Key: []byte(key), Touch: &mutation{Lifetime: lifetime.wire}}, nil)
}

func (t *Transaction) add(one operation, err error) *Transaction {
	t.operations, t.err = append(t.operations, one), cmp.Or(t.err, err)
	return t
}

// Commit returns one result for each operation. If a condition does not hold, the error is ErrConditionFailed.
//
// A transaction that writes is not repeated when its answer is lost. After ErrUnknownOutcome, or the error of ctx, all of
// it has taken effect or none: read a key to find out.
func (t *Transaction) Commit(ctx context.Context) ([]Result, error) {
	client := t.cache.client
	if err := cmp.Or(t.err, client.check(t.cache.namespace, t.cache.fenceLock())); err != nil {
		return nil, err
	}
	var answer struct {
		Committed        bool
		FailedConditions []uint
		Results          []operationResult
	}
	writes := slices.ContainsFunc(t.operations, func(one operation) bool { return one.Get == nil })
	request := fixed(map[string]any{
		"namespace": t.cache.namespace, "conditions": t.conditions, "operations": t.operations, "fence": t.cache.fence,
	})
	err := client.gateway.request(ctx, call{
		method: cacheService + "Transact", request: request, answer: &answer,
		onlyReads: !writes, isUnrepeatable: writes, expires: writes,
	})
	if err != nil {
		return nil, err
	} else if !answer.Committed {
		return nil, t.conditionsFailed(answer.FailedConditions)
	} else if err := checkCount(len(answer.Results), len(t.operations)); err != nil {
		return nil, err
	}
	results := make([]Result, len(answer.Results))
	for at, r := range answer.Results {
		changed := r.Put.Written || r.Delete.Deleted || r.Touch.Touched || t.operations[at].Increment != nil
		results[at] = Result{Entry: entryOf(r), Sum: r.Increment.Value, Changed: changed}
	}
	return results, nil
}

// conditionsFailed names the first key whose condition did not hold.
func (t *Transaction) conditionsFailed(places []uint) error {
	if len(places) == 0 || places[0] >= uint(len(t.conditions)) {
		return ErrConditionFailed
	}
	return fmt.Errorf("%w for key %.100q", ErrConditionFailed, t.conditions[places[0]].Key)
}
