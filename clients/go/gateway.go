package lockstep

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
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
}

func newGateway(config Config) (*gateway, error) {
	if len(config.Endpoints) == 0 {
		return nil, errors.New("lockstep: no endpoint is given: name at least one node as host:port")
	}
	if config.RequestTimeout < 0 {
		return nil, errors.New("lockstep: RequestTimeout must not be negative")
	} else if config.RequestTimeout == 0 {
		config.RequestTimeout = defaultRequestTimeout
	}
	if _, err := config.token(); err != nil {
		return nil, err
	}
	g := &gateway{config: config, longPoll: defaultLongPoll}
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
// refusal of a node that is well and has only asked to slow down.
func (g *gateway) repeat(ctx context.Context, c call) error {
	last := errors.New("no answer")
	for failures := 0; ctx.Err() == nil; {
		to, began := g.node(), time.Now()
		err := g.attempt(ctx, to, c)
		var refusal *Error
		isRefusal := errors.As(err, &refusal)
		if err == nil || isRefusal && !refusal.transient() && !(c.persists && refusal.Reason == "UNAUTHENTICATED") {
			return err
		}
		if ctx.Err() != nil {
			break
		}
		if c.waits && reasonOf(err) == "NO_ANSWER" && time.Since(began) >= g.longPoll/2 {
			failures = 0
			continue
		}
		last, failures = err, failures+1
		if reasonOf(err) != "LIMIT_EXCEEDED" {
			g.leave(to)
		}
		// The first round through the nodes is quick.
		pause := backoff(1 + (failures-1)/len(g.urls))
		if reasonOf(err) == "LIMIT_EXCEEDED" && refusal.retryAfter > pause {
			pause = refusal.retryAfter
		}
		sleep(ctx, pause)
	}
	if reasonOf(last) == "LIMIT_EXCEEDED" {
		return last
	}
	return fmt.Errorf("%w (%v)", ErrUnreachable, last)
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
	if err != nil {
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

// backoff returns the pause after so many failures in a row: exponential, bounded, with jitter.
func backoff(failures int) time.Duration {
	pause := firstPause
	for ; failures > 1 && pause < longestPause; failures-- {
		pause *= 2
	}
	if pause > longestPause {
		pause = longestPause
	}
	return pause/2 + time.Duration(random(int64(pause/2)))
}

// random returns a number below n. Before Go 1.20, math/rand gives every process the same ones.
func random(n int64) int64 {
	var bits [8]byte
	// Without randomness clients merely spread less well.
	_, _ = rand.Read(bits[:])
	return int64(binary.LittleEndian.Uint64(bits[:]) % uint64(n))
}

// sleep reports whether the whole time has passed before ctx ended.
func sleep(ctx context.Context, pause time.Duration) bool {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// cancelOn cancels ctx when done is closed. It returns when ctx has ended.
func cancelOn(ctx context.Context, done <-chan struct{}, cancel context.CancelFunc) {
	select {
	case <-done:
		cancel()
	case <-ctx.Done():
	}
}

// fixed is the request of a call whose attempts are all the same.
func fixed(request any) func() any {
	return func() any { return request }
}
