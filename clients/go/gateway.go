package lockstep

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

const (
	sessionService  = "/lockstep.session.v1.SessionService/"
	lockService     = "/lockstep.lock.v1.LockService/"
	queueService    = "/lockstep.queue.v1.QueueService/"
	topicService    = "/lockstep.queue.v1.TopicService/"
	scheduleService = "/lockstep.queue.v1.ScheduleService/"
	cacheService    = "/lockstep.cache.v1.CacheService/"

	// How long a node is asked to keep one request for a lock open. The repeated request keeps its place in the queue.
	defaultLongPoll = 25 * time.Second
	// Retries back off between these. An election takes one to two seconds: a longer pause would only add delay.
	firstPause, longestPause = 20 * time.Millisecond, time.Second
)

// gateway sends all requests to one node for as long as that answers, and then to the next.
type gateway struct {
	config Config
	urls   []string
	// links has one for each URL if there is a Transport.
	links    []transport.Link
	lanes    *lanes
	longPoll time.Duration
	outage   outageLog
	ids      *requestIDs
	clock    clusterClock
	// wasAccepted says that a request has succeeded, so the credentials were right once.
	wasAccepted atomic.Bool

	mu      sync.Mutex
	current *node
}

// node is one turn of an endpoint as the current one.
type node struct {
	index int
	// left is closed when the client moves on.
	left chan struct{}
}

// call is a request. It is safe to repeat, unless it says otherwise.
type call struct {
	method string
	// request makes the body of each attempt, just before it is sent.
	request func() any
	answer  any
	// sent, if set, gets the moment at which the attempt that was answered began.
	sent *instant
	// patience is how long an attempt has before the next begins beside it; 0 means a share of the request timeout.
	patience time.Duration
	// waits says that the node may rightly keep it open, until a lock is free.
	waits bool
	// persists says that it is repeated while the token is refused: that may be about to be rotated.
	persists bool
	// onlyReads says that an attempt whose answer is lost leaves nothing in doubt.
	onlyReads bool
	// isNumbered says that a node gives a repeated request the answer to the first.
	isNumbered bool
	// requestID is set if a late copy of it could undo the caller's next call.
	requestID string
	// expires has the cluster drop a copy that arrives after the call is over. A requestID does that too.
	expires bool
	// isRepeat, if set, is told before each attempt whether an earlier one may have taken effect, or still may.
	isRepeat *bool
	// isUnrepeatable says that it is sent again only when no earlier attempt can take effect.
	isUnrepeatable bool
	// piped, if set, makes the first attempt where there is a Transport.
	piped pipedCall
	// onFailure, if set, hears of each attempt that failed.
	onFailure func(error)
}

// leavesDoubt reports whether err, the call's last word, leaves open what became of an attempt whose answer was lost.
func (c call) leavesDoubt(err error) bool {
	switch reason := reasonOf(err); {
	case err == nil || c.onlyReads || reason == "INVALID_ARGUMENT":
		return false
	case c.isNumbered:
		// A node says these before it looks up the first answer.
		return reason == "" || reason == "LIMIT_EXCEEDED" || reason == "PERMISSION_DENIED" || reason == "UNAUTHENTICATED"
	}
	return true
}

func newGateway(config Config) (*gateway, error) {
	if len(config.Endpoints) == 0 {
		return nil, errors.New("lockstep: no endpoint is given: name a node's HTTP port as host:port, " +
			"in Config.Endpoints or LOCKSTEP_HTTP_ENDPOINTS")
	}
	if config.RequestTimeout < 0 {
		return nil, errors.New("lockstep: RequestTimeout must not be negative")
	} else if config.RequestTimeout == 0 {
		config.RequestTimeout = defaultRequestTimeout
	}
	if _, err := config.token(); err != nil {
		return nil, err
	}
	if config.Logf == nil {
		config.Logf = log.Printf
	}
	if config.Tracer == nil {
		config.Tracer = noTracer{}
	}
	g := &gateway{config: config, longPoll: defaultLongPoll, outage: outageLog{logf: config.Logf}, ids: newRequestIDs()}
	for _, endpoint := range config.Endpoints {
		base, err := config.baseURL(endpoint)
		if err != nil {
			return nil, err
		}
		g.urls = append(g.urls, base)
		if config.Transport != nil {
			// baseURL has parsed it before.
			parsed, _ := url.Parse(base)
			g.links = append(g.links, config.Transport.Link(parsed, config.TLS))
		}
	}
	g.current = &node{index: rand.N(len(g.urls)), left: make(chan struct{})}
	g.lanes = newLanes(config)
	return g, nil
}

func (g *gateway) patience() time.Duration {
	return g.config.RequestTimeout / attemptsPerTimeout
}

func (g *gateway) node() *node {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.current
}

// move goes from a node to the endpoint of this index, unless another request has left that node.
func (g *gateway) move(from *node, index int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current == from {
		g.current = &node{index: index, left: make(chan struct{})}
		close(from.left)
	}
}

// leave goes from a node to the next, unless another request has left it.
func (g *gateway) leave(from *node) {
	g.move(from, (from.index+1)%len(g.urls))
}

// suspect keeps later requests off a connection on which one has gone unanswered for this long. Behind a load balancer, only
// a new connection leads to another node. In HTTP/1.1, the open request occupies it anyway.
func (g *gateway) suspect(index int, silence time.Duration) {
	if g.links != nil {
		// Not a connection that was made meanwhile, for another request that was overdue.
		g.links[index].Retire(silence / 2)
	}
}

func (g *gateway) closeIdleConnections() {
	g.lanes.closeIdleConnections()
	for _, link := range g.links {
		link.Retire(0)
	}
}

// request makes a call within the request timeout.
func (g *gateway) request(ctx context.Context, c call) error {
	limited, cancel := context.WithTimeout(ctx, g.config.RequestTimeout)
	defer cancel()
	return orCancelled(ctx, g.repeat(limited, c))
}

// repeat asks one node after another until one gives a final answer. When ctx ends it returns ErrUnreachable, or the
// refusal of a node that is well and has asked to slow down or refuses the token.
func (g *gateway) repeat(ctx context.Context, c call) error {
	var isInDoubt bool
	if c.piped != nil && g.links != nil {
		var err error
		isInDoubt, err = g.pipe(ctx, g.node(), g.patience(), c.waits, c.piped)
		if refusal, ok := errors.AsType[*Error](err); err == nil || ok && !g.isRetried(refusal, c) {
			return err
		}
	}
	lane := g.lanes.of(c.method)
	if !lane.enter(ctx) {
		err := fmt.Errorf("%w: the client has %d such requests under way", ErrUnreachable, maxCallsPerLane)
		if isInDoubt {
			return inDoubt(err)
		}
		return err
	}
	defer lane.leave()
	for {
		exchange := g.newExchange(c)
		isWaiting, err := exchange.run(ctx)
		isInDoubt = isInDoubt || exchange.isInDoubt
		if isWaiting || err == nil {
			g.succeeded()
		}
		if !isWaiting && isInDoubt && c.leavesDoubt(err) {
			return inDoubt(err)
		} else if !isWaiting {
			return err
		}
	}
}

func (g *gateway) succeeded() {
	g.wasAccepted.Store(true)
	g.outage.succeeded()
}

// isRetried reports whether a refusal may pass. A token file that has worked may be about to be renewed; one that never
// has is a mistake, which the caller should hear of at once.
func (g *gateway) isRetried(refusal *Error, c call) bool {
	if refusal.Reason == "UNAUTHENTICATED" && (c.persists || g.config.TokenFile != "" && g.wasAccepted.Load()) {
		return true
	}
	return refusal.transient()
}

// fixed is the request of a call whose attempts are all the same.
func fixed(request any) func() any {
	return func() any { return request }
}
