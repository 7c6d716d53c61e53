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
	// DeadLetterQueue gets the dead letters. Without one, they stay.
	DeadLetterQueue string `json:"deadLetterQueue,omitzero"`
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
}

// QueueInfo describes a queue.
type QueueInfo struct {
	Settings QueueSettings
	Depth    Depth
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
		Partitions []Depth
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
	}
	return info, nil
}

// Producer returns a new producer. Keep it, share it between goroutines, and close it.
func (q *Queue) Producer() *Producer {
	return newProducer(q.client, queueService, destination{Queue: q.name})
}
