package lockstep

import (
	"cmp"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// What the cluster takes in one request.
	maxPublishMessages, maxPublishBytes = 4096, 1 << 20
	// How long a message is tried: enough for several elections, and far below the hour for which the cluster remembers
	// what a producer has sent.
	publishLimit = time.Minute
)

// outbox has the messages of a producer that are not concluded, the oldest first. It does no I/O, and takes no lock.
//
// A message keeps its number for as long as an attempt may have stored it, so it is stored once. Messages are sent in
// their order, and the cluster hears that a number is answered only once it is.
type outbox struct {
	producer   uint64
	lastNumber uint64
	pending    []*outgoing
	// bytes is the size of all that are pending.
	bytes int
	// hasStray says that a request may still be on its way to the cluster, although its messages are concluded.
	hasStray bool
	// failure is the first of a message from Send since the last Flush.
	failure error
}

// outgoing is a message in an outbox.
type outgoing struct {
	message      wireMessage
	size         int
	began        time.Time
	confirmation *Confirmation
	endSpan      func(error)
	// isAwaited says that its caller waits for it, so that Flush need not report it.
	isAwaited bool
	// producer is the id under which it has its number; 0 while it has none.
	producer  uint64
	isInDoubt bool
	// isPartial says that one subscription has refused it, so others may have it.
	isPartial bool
	// last is why it has to be sent again.
	last        error
	isConcluded bool
}

// destination names a queue or a topic in requests.
type destination struct {
	Queue string `json:"queue,omitzero"`
	Topic string `json:"topic,omitzero"`
}

// producerRef names a producer in requests.
type producerRef struct {
	destination
	Producer uint64 `json:"producerId,string"`
}

type publishRequest struct {
	producerRef
	Messages      []wireMessage `json:"messages"`
	AnsweredBelow uint64        `json:"answeredBelow,string"`
}

type publishResult struct {
	Stored, Duplicate *Published
	Failure           *itemFailure
}

func randomID() uint64 {
	return 1 + rand.Uint64N(math.MaxUint64)
}

// renumber begins again under a new id.
func (o *outbox) renumber() {
	o.producer, o.lastNumber = randomID(), 0
}

func (o *outbox) put(m *outgoing) {
	o.pending = append(o.pending, m)
	o.bytes += m.size
}

// request returns the next request, which has the first messages. There must be one.
func (o *outbox) request(to destination) publishRequest {
	producer := cmp.Or(o.pending[0].producer, o.producer)
	count := fitting(o.pending, maxPublishMessages, maxPublishBytes, func(m *outgoing) int { return m.size })
	messages := make([]wireMessage, 0, count)
	for _, m := range o.pending[:count] {
		if cmp.Or(m.producer, o.producer) != producer {
			break
		}
		if m.producer == 0 {
			o.lastNumber++
			m.producer, m.message.Number = producer, o.lastNumber
		}
		messages = append(messages, m.message)
	}
	// Numbers ascend, so the first message has the lowest that is not answered.
	return publishRequest{producerRef{to, producer}, messages, messages[0].Number}
}

// answered takes what became of a request with so many messages: err, or else a result for each. isInDoubt says that an
// attempt went unanswered. It returns why a message has to be sent again, or nil.
func (o *outbox) answered(count int, results []publishResult, err error, isInDoubt bool) (again error) {
	o.hasStray = o.hasStray || isInDoubt
	for at, m := range o.pending[:count] {
		m.isInDoubt = m.isInDoubt || isInDoubt
		switch {
		case err != nil:
			o.refused(m, err)
		case results[at].Stored != nil:
			o.conclude(m, *results[at].Stored, nil)
		case results[at].Duplicate != nil:
			results[at].Duplicate.Duplicate = true
			o.conclude(m, *results[at].Duplicate, nil)
		default:
			o.refused(m, cmp.Or(errorOf(results[at].Failure), errUnknownResult))
		}
		if !m.isConcluded {
			again = cmp.Or(again, m.last)
		}
	}
	o.sweep()
	return again
}

var errUnknownResult = inDoubt(errors.New("lockstep: the node gave a result that this client does not know"))

// refused concludes a message, unless it may be sent again.
func (o *outbox) refused(m *outgoing, err error) {
	m.last = err
	if refusal, ok := errors.AsType[*Error](err); ok {
		m.isPartial = m.isPartial || refusal.Metadata["subscription"] != ""
		m.isInDoubt = m.isInDoubt || mayHaveActed(refusal)
		o.hasStray = o.hasStray || m.isInDoubt
	}
	switch reason := reasonOf(err); {
	case reason == "PRODUCER_FORGOTTEN" && !m.isInDoubt && !m.isPartial:
		// No queue has it, so it can take a new number.
		if m.producer == o.producer {
			o.renumber()
		}
		m.producer = 0
	case reason == "INVALID_ARGUMENT" || reason == "MESSAGE_TOO_LARGE":
		// A refusal of the message itself holds for its earlier attempts too.
		m.isInDoubt = false
		o.giveUp(m, err)
	case !mayPass(err):
		o.giveUp(m, err)
	}
}

// expire gives up the messages that were tried for too long. The later ones of their keys go too: stored, they would be
// ahead of a message that the caller sends again. Call it only while no request is under way.
func (o *outbox) expire(now time.Time) {
	if len(o.pending) == 0 || now.Sub(o.pending[0].began) < publishLimit {
		return
	}
	causes := map[string]error{}
	for _, m := range o.pending {
		if cause := causes[m.message.Key]; cause != nil || now.Sub(m.began) >= publishLimit {
			cause = givenUp(cmp.Or(m.last, cause, o.pending[0].last, ErrUnreachable))
			o.giveUp(m, cause)
			if m.message.Key != "" {
				causes[m.message.Key] = cause
			}
		}
	}
	o.sweep()
}

// abandon gives up all messages. Call it only while no request is under way.
func (o *outbox) abandon(cause error) {
	for _, m := range o.pending {
		o.giveUp(m, cause)
	}
	o.sweep()
}

func (o *outbox) giveUp(m *outgoing, cause error) {
	if m.isInDoubt || m.isPartial {
		cause = inDoubt(cause)
	}
	o.conclude(m, Published{}, cause)
}

func (o *outbox) conclude(m *outgoing, published Published, err error) {
	m.isConcluded, o.bytes = true, o.bytes-m.size
	if !m.isAwaited {
		o.failure = cmp.Or(o.failure, err)
	}
	m.confirmation.published, m.confirmation.err = published, err
	m.endSpan(err)
	close(m.confirmation.done)
}

func (o *outbox) sweep() {
	o.pending = slices.DeleteFunc(o.pending, func(m *outgoing) bool { return m.isConcluded })
}
