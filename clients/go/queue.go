package lockstep

import (
	"context"
	"math"
	"time"
)

// UnlimitedDeliveries, as QueueSettings.MaxDeliveries, never gives a message up.
const UnlimitedDeliveries = math.MaxUint32

// Overflow says what a full partition does with a new message.
type Overflow string

const (
	// OverflowReject has the producer wait for room. It is the default.
	OverflowReject Overflow = "OVERFLOW_REJECT"
	// OverflowDropOldest drops the oldest message that no consumer has.
	OverflowDropOldest Overflow = "OVERFLOW_DROP_OLDEST"
)

// QueueSettings says what a queue is. A zero stands for the default, which docs/use/queues.md names.
type QueueSettings struct {
	// Partitions is 1 to 1,024, and never changes.
	Partitions int `json:"partitions,omitzero"`
	// Visibility is the length of a lease, and so how soon the messages of a dead consumer return: 1 s to 12 h.
	Visibility time.Duration `json:"visibilityMs,omitzero"`
	// MaxDeliveries is how often a message is tried before it is a dead letter: 1 to 1,000, or UnlimitedDeliveries.
	MaxDeliveries uint32 `json:"maxDeliveries,omitzero"`
	// MinBackoff is the delay after the first failed attempt, up to a year. It doubles with each, and varies by up to 20 %.
	MinBackoff time.Duration `json:"minBackoffMs,omitzero"`
	// MaxBackoff is the longest such delay: MinBackoff to a year.
	MaxBackoff time.Duration `json:"maxBackoffMs,omitzero"`
	// AttemptTimeout fails an attempt after so long, although its lease is extended: 1 s to a year. The context of a
	// handler has a deadline shortly before that.
	AttemptTimeout time.Duration `json:"attemptTimeoutMs,omitzero"`
	// DeadLetterQueue gets the dead letters. Without one, they stay.
	DeadLetterQueue string `json:"deadLetterQueue,omitzero"`
	// DeadLettersBlockKey has a dead letter hold back its key until it is redriven or deleted. Not with a DeadLetterQueue.
	DeadLettersBlockKey bool `json:"deadLettersBlockKey,omitzero"`
	// IDWindow is how long a Message.ID is remembered: at most 24 h.
	IDWindow time.Duration `json:"idWindowMs,omitzero"`
	// MaxMessageBytes is at most 1 MiB.
	MaxMessageBytes int `json:"maxMessageBytes,omitzero"`
	// MaxLength limits the messages of each partition.
	MaxLength int64 `json:"maxLength,string,omitzero"`
	// MaxBytes limits the bytes of each partition.
	MaxBytes int64    `json:"maxBytes,string,omitzero"`
	Overflow Overflow `json:"overflow,omitzero"`
	// Retention drops a message so long after its arrival, unless it is in flight or dead: 1 s to a year.
	Retention time.Duration `json:"retentionMs,omitzero"`
	// MaxInFlight limits the messages that a consumer has of one partition: 1 to 4,096.
	MaxInFlight int `json:"maxInFlight,omitzero"`
	// SingleActiveConsumer has each partition serve one consumer. For this and for MaxInFlight, the consumers of this
	// package that call the same node can count as one.
	SingleActiveConsumer bool `json:"singleActiveConsumer,omitzero"`
	// CountTimeouts counts every lease that runs out as a failed attempt.
	CountTimeouts bool `json:"countTimeouts,omitzero"`
	// RequireEncryption refuses the queue unless every node encrypts its disk.
	RequireEncryption bool `json:"requireEncryption,omitzero"`
	// Paused delivers nothing.
	Paused bool `json:"paused,omitzero"`
	// DeletionProtection has Delete refused with DELETION_PROTECTED, until `lockstepctl queue update` turns it off.
	DeletionProtection bool `json:"deletionProtection,omitzero"`
}

// QueueInfo describes a queue.
type QueueInfo struct {
	Settings QueueSettings
	Depth    Depth
	// Deliverable counts the ready messages that consumers could get now: all without a key, and one of each key that is
	// not blocked. Scale workers by this, together with Depth.InFlight.
	Deliverable int64
	// FollowUps counts those of AckWithFollowUp that have not arrived in their queues yet.
	FollowUps int64
}

// Depth counts the messages of a queue.
type Depth struct {
	Ready    int64 `json:"ready,string"`
	Delayed  int64 `json:"delayed,string"`
	InFlight int64 `json:"inFlight,string"`
	Dead     int64 `json:"dead,string"`
}

// Queue keeps messages until a consumer has acknowledged them.
type Queue struct {
	client *Client
	name   string
}

// Queue names a queue. It makes no request.
func (c *Client) Queue(name string) *Queue {
	return &Queue{client: c, name: name}
}

// Declare creates the queue unless it exists; then it keeps its settings. Call it when your program starts.
func (q *Queue) Declare(ctx context.Context, settings QueueSettings) error {
	return q.client.administer(ctx, queueService+"DeclareQueue", named{q.name, settings}, q.name, settings.DeadLetterQueue)
}

// Create creates the queue, and is refused with QUEUE_EXISTS if it exists with other settings. It needs the right
// `queue admin`.
func (q *Queue) Create(ctx context.Context, settings QueueSettings) error {
	return q.client.administer(ctx, queueService+"CreateQueue", named{q.name, settings}, q.name, settings.DeadLetterQueue)
}

// Delete deletes the queue with all its messages.
func (q *Queue) Delete(ctx context.Context) error {
	return q.client.deleteNamed(ctx, queueService+"DeleteQueue", q.name)
}

// Describe returns the queue's settings, and what its partitions hold together.
func (q *Queue) Describe(ctx context.Context) (QueueInfo, error) {
	var answer struct {
		Queue      struct{ Settings QueueSettings }
		Partitions []struct {
			Depth
			Deliverable int64 `json:"deliverable,string"`
			FollowUps   int64 `json:"followUps,string"`
		}
	}
	if err := q.client.read(ctx, queueService+"GetQueue", q.name, named{Name: q.name}, &answer); err != nil {
		return QueueInfo{}, err
	}
	info := QueueInfo{Settings: answer.Queue.Settings}
	for _, partition := range answer.Partitions {
		info.Depth.Ready += partition.Ready
		info.Depth.Delayed += partition.Delayed
		info.Depth.InFlight += partition.InFlight
		info.Depth.Dead += partition.Dead
		info.Deliverable += partition.Deliverable
		info.FollowUps += partition.FollowUps
	}
	return info, nil
}

// CancelDelayed drops the delayed messages that have this Message.ID, which can then be published again. It reports false
// if there is none: it was due before, or was cancelled already. It needs the right `queue publish`.
//
// It is not repeated when its answer is lost, since a repeat could not tell whether the message was due. After
// ErrUnknownOutcome, call it again.
func (q *Queue) CancelDelayed(ctx context.Context, id string) (bool, error) {
	if err := q.client.check(q.name, id); err != nil {
		return false, err
	}
	var answer struct{ Cancelled bool }
	err := q.client.gateway.request(ctx, call{
		method: queueService + "CancelDelayed", request: fixed(map[string]string{"queue": q.name, "id": id}), answer: &answer,
		isUnrepeatable: true, expires: true,
	})
	return answer.Cancelled, err
}

// Producer returns a new producer. Keep it, share it between goroutines, and close it.
func (q *Queue) Producer() *Producer {
	return newProducer(q.client, queueService, destination{Queue: q.name})
}
