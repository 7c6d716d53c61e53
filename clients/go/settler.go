package lockstep

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

const (
	// Settlements in one request, and their bytes. A larger follow-up travels alone.
	maxSettlements, maxSettleBytes = 256, 1 << 20
	// Requests of one consumer that are under way, while the next one fills. A shard without a leader holds up some.
	maxSettleRequests = 4
)

// settlement says what becomes of a delivery, in one of its fields.
type settlement struct {
	Receipt  []byte     `json:"receipt"`
	Ack      *struct{}  `json:"ack,omitzero"`
	FollowUp *followUp  `json:"followUp,omitzero"`
	Nack     *failedTry `json:"nack,omitzero"`
	Reject   *failedTry `json:"reject,omitzero"`
	GiveBack *struct{}  `json:"giveBack,omitzero"`
	Extend   *extension `json:"extend,omitzero"`
}

type followUp struct {
	Queue   string      `json:"queue"`
	Message wireMessage `json:"message"`
	// size is what it counts in a request.
	size int
}

type failedTry struct {
	Delay   time.Duration `json:"delayMs,omitzero"`
	Backoff bool          `json:"backoff,omitzero"`
	Error   string        `json:"error,omitzero"`
}

// backOff fails an attempt, and leaves the delay to the queue.
func backOff(errorText string) settlement {
	return settlement{Nack: &failedTry{Backoff: true, Error: errorText}}
}

type extension struct {
	By time.Duration `json:"byMs"`
}

// settling is one settlement on its way.
type settling struct {
	settlement settlement
	// patience is how long a node has before the next is asked too.
	patience time.Duration
	done     chan struct{}

	// These are set when it is done.
	sent instant
	err  error
	// isInDoubt says that an attempt may have taken effect without an answer.
	isInDoubt bool
}

// size is what it counts in a request.
func (s *settling) size() int {
	if followUp := s.settlement.FollowUp; followUp != nil {
		return followUp.size
	} else if failure := cmp.Or(s.settlement.Nack, s.settlement.Reject); failure != nil {
		return longestEscape * len(failure.Error)
	}
	return 0
}

// settler sends the settlements of one consumer in batches. Its leases bound how many wait.
type settler struct {
	gateway *gateway
	queue   string
	// ctx ends when nobody waits for an answer any more.
	ctx     context.Context
	senders sync.WaitGroup

	mu       sync.Mutex
	waiting  []*settling
	underWay int
}

// submit sends a settlement soon, once.
func (s *settler) submit(what settlement, patience time.Duration) *settling {
	one := &settling{settlement: what, patience: patience, done: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	if one.err = context.Cause(s.ctx); one.err != nil {
		close(one.done)
		return one
	}
	s.waiting = append(s.waiting, one)
	if s.underWay < maxSettleRequests {
		s.underWay++
		s.senders.Go(func() {
			for batch := s.nextBatch(); len(batch) > 0; batch = s.nextBatch() {
				s.send(batch)
			}
		})
	}
	return one
}

// wait returns when no request is under way. Call it after ctx has ended.
func (s *settler) wait() {
	// A submit that saw ctx alive has started its sender once the lock is free.
	s.mu.Lock()
	isBusy := s.underWay > 0
	s.mu.Unlock()
	if isBusy {
		s.senders.Wait()
	}
}

// nextBatch returns nothing if its caller is to end.
func (s *settler) nextBatch() []*settling {
	s.mu.Lock()
	defer s.mu.Unlock()
	batch := slices.Clone(s.waiting[:fitting(s.waiting, maxSettlements, maxSettleBytes, (*settling).size)])
	s.waiting = slices.Delete(s.waiting, 0, len(batch))
	if len(batch) == 0 {
		s.underWay--
	}
	return batch
}

func (s *settler) send(batch []*settling) {
	settlements, patience := make([]settlement, len(batch)), s.gateway.patience()
	for at, one := range batch {
		settlements[at], patience = one.settlement, min(patience, one.patience)
	}
	var answer struct {
		Results []struct{ Failure *itemFailure }
	}
	var sent instant
	var isRepeat bool
	from := s.gateway.node()
	err := s.gateway.request(s.ctx, call{
		method: queueService + "Settle", request: fixed(map[string]any{"queue": s.queue, "settlements": settlements}),
		answer: &answer, sent: &sent, patience: patience, isRepeat: &isRepeat,
	})
	if err == nil {
		err = checkCount(len(answer.Results), len(batch))
	}
	for at, one := range batch {
		one.sent, one.err, one.isInDoubt = sent, err, isRepeat || errors.Is(err, ErrUnknownOutcome) || s.ctx.Err() != nil
		if err == nil && answer.Results[at].Failure != nil {
			one.err = errorOf(answer.Results[at].Failure)
			one.isInDoubt = one.isInDoubt || mayHaveActed(one.err)
			s.gateway.avoid(from, one.err)
		}
		close(one.done)
	}
}
