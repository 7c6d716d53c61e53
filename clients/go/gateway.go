package lockstep

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	sessionService = "/lockstep.session.v1.SessionService/"
	lockService    = "/lockstep.lock.v1.LockService/"

	// Above the largest answer: a lock with 100 holders, each with a value of 4 KiB.
	maxAnswerBytes = 4 << 20
	// So that each node of a cluster of three is asked once if one is silent.
	attemptsPerTimeout = 3
	// How long a node is asked to keep one request for a lock open. The repeated request keeps its place in the queue.
	defaultLongPoll = 25 * time.Second
	// Retries back off between these. An election takes one to two seconds: a longer pause would only add delay.
	firstPause, longestPause = 20 * time.Millisecond, time.Second
)

// gateway sends all requests to one node for as long as that answers, and then to the next.
type gateway struct {
	config   Config
	urls     []string
	http     *http.Client
	longPoll time.Duration
	outage   outageLog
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

// call is a request that is safe to repeat.
type call struct {
	method string
	// request makes the body of each attempt, just before it is sent.
	request func() any
	answer  any
	// patience limits one attempt; 0 means a share of the request timeout.
	patience time.Duration
	// waits says that the node may rightly keep it open, until a lock is free.
	waits bool
	// persists says that it is repeated while the token is refused: that may be about to be rotated.
	persists bool
	// onlyReads says that an attempt whose answer is lost leaves nothing in doubt.
	onlyReads bool
	// isNumbered says that a node gives a repeated request the answer to the first.
	isNumbered bool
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
	g := &gateway{config: config, longPoll: defaultLongPoll, outage: outageLog{logf: config.Logf}}
	for _, endpoint := range config.Endpoints {
		url, err := config.baseURL(endpoint)
		if err != nil {
			return nil, err
		}
		g.urls = append(g.urls, url)
	}
	g.current = &node{index: int(random(int64(len(g.urls)))), left: make(chan struct{})}
	g.http = &http.Client{
		// HTTP/1.1, so that a request that times out takes its connection with it, which may lead to a dead node.
		Transport: &http.Transport{
			DialContext:         (&net.Dialer{Timeout: g.patience()}).DialContext,
			TLSClientConfig:     config.TLS.Clone(),
			TLSHandshakeTimeout: g.patience(),
			MaxIdleConnsPerHost: 32,
			IdleConnTimeout:     30 * time.Second,
		},
		// A redirect would take the session's secret elsewhere.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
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

// leave moves on from a node, unless another request has done so.
func (g *gateway) leave(from *node) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current == from {
		g.current = &node{index: (from.index + 1) % len(g.urls), left: make(chan struct{})}
		close(from.left)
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
	for {
		isWaiting, err := g.retry(ctx, c, &isInDoubt)
		if isWaiting || err == nil {
			g.wasAccepted.Store(true)
			g.outage.succeeded()
		}
		if !isWaiting && isInDoubt && c.leavesDoubt(err) {
			return inDoubt(err)
		} else if !isWaiting {
			return err
		}
	}
}

// retry is repeat up to the end of one long poll, which isWaiting reports.
func (g *gateway) retry(ctx context.Context, c call, isInDoubt *bool) (isWaiting bool, err error) {
	last, failures, isReported := errors.New("no answer"), 0, false
	var firstFailure time.Time
	for ctx.Err() == nil {
		to, began := g.node(), time.Now()
		var isSent atomic.Bool
		trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { isSent.Store(true) }}
		err := g.attempt(httptrace.WithClientTrace(ctx, trace), to, c)
		*isInDoubt = *isInDoubt || err != nil && isSent.Load() && mayHaveActed(err)
		var refusal *Error
		if err == nil || errors.As(err, &refusal) && !g.isRetried(refusal, c) {
			return false, err
		}
		if ctx.Err() != nil {
			break
		}
		if c.waits && reasonOf(err) == "NO_ANSWER" && time.Since(began) >= g.longPoll/2 {
			return true, nil
		}
		// A wait that a node has kept open for a while was not failing meanwhile.
		if failures == 0 || c.waits && time.Since(began) >= quietPeriod {
			firstFailure = time.Now()
		}
		last, failures = err, failures+1
		if c.onFailure != nil {
			c.onFailure(err)
		}
		if !isReported && time.Since(firstFailure) >= quietPeriod {
			isReported = true
			g.outage.begin(err)
			defer g.outage.end()
		}
		// The first round through the nodes is quick.
		pause := backoff(1 + (failures-1)/len(g.urls))
		if reasonOf(err) != "LIMIT_EXCEEDED" {
			g.leave(to)
		} else if refusal.retryAfter > pause {
			pause = refusal.retryAfter
		}
		sleep(ctx, pause)
	}
	// The caller may get only its context's error.
	if !isReported && !c.waits && failures >= len(g.urls) {
		g.outage.begin(last)
		g.outage.end()
	}
	if reason := reasonOf(last); reason == "LIMIT_EXCEEDED" || reason == "UNAUTHENTICATED" {
		return false, last
	}
	return false, fmt.Errorf("%w (%v)", ErrUnreachable, last)
}

// isRetried reports whether a refusal may pass. A token file that has worked may be about to be renewed; one that never
// has is a mistake, which the caller should hear of at once.
func (g *gateway) isRetried(refusal *Error, c call) bool {
	if refusal.Reason == "UNAUTHENTICATED" && (c.persists || g.config.TokenFile != "" && g.wasAccepted.Load()) {
		return true
	}
	return refusal.transient()
}

// attempt asks one node once.
func (g *gateway) attempt(ctx context.Context, to *node, c call) error {
	patience := c.patience
	if patience == 0 {
		patience = g.patience()
	}
	if c.waits {
		patience += g.longPoll
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if c.waits {
		// Silence says nothing here, so it follows the other requests when they find the node dead.
		go cancelOn(ctx, to.left, cancel)
	}
	token, err := g.config.token()
	if err != nil {
		return err
	}
	body, err := json.Marshal(c.request())
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, g.urls[to.index]+c.method, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	// With this key, net/http itself repeats a request whose idle connection the node has just closed. It is not sent.
	request.Header["Idempotency-Key"] = nil
	if c.waits {
		request.Header.Set("Connect-Timeout-Ms", strconv.FormatInt(g.longPoll.Milliseconds(), 10))
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := g.http.Do(request)
	if err != nil && !g.wasAccepted.Load() {
		// A gRPC port just closes the connection.
		return fmt.Errorf("%w: is that a node's HTTP port (%s), not its gRPC port, and is TLS set as there?", err, defaultPort)
	} else if err != nil {
		return err
	}
	defer response.Body.Close()
	return decode(response, c.answer)
}

func decode(response *http.Response, answer any) error {
	body, err := io.ReadAll(io.LimitReader(response.Body, maxAnswerBytes))
	if err != nil {
		return err
	}
	if response.StatusCode == http.StatusOK {
		if answer == nil {
			answer = &struct{}{}
		}
		if err := json.Unmarshal(body, answer); err != nil {
			return fmt.Errorf("%s does not answer as a node's HTTP port does: %w", response.Request.URL.Host, err)
		}
		return nil
	}
	refusal := &Error{}
	if json.Unmarshal(body, refusal) != nil || refusal.Message == "" {
		refusal = &Error{Message: fmt.Sprintf("%s answered %.200q", response.Request.URL.Host, body)}
	}
	refusal.status = response.StatusCode
	if seconds, err := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 8); err == nil {
		refusal.retryAfter = time.Duration(seconds) * time.Second
	}
	return refusal
}

// fixed is the request of a call whose attempts are all the same.
func fixed(request any) func() any {
	return func() any { return request }
}
