package lockstep

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// How often an Observer asks, so that it works without streams too.
const observeInterval = 250 * time.Millisecond

// Client is a client of one cluster.
type Client struct {
	gateway    *gateway
	background *background
	flights    *flights
	// id and the count of writes make up the identity of a write to the cache.
	id     uint64
	writes atomic.Uint64

	mu sync.Mutex
	// opening is that of the session of Lock, Semaphore and Job; nil before their first use.
	opening  *sessionOpening
	isClosed bool
}

// NewClient checks the configuration. It does not connect before the first request.
func NewClient(config Config) (*Client, error) {
	gateway, err := newGateway(config)
	if err != nil {
		return nil, err
	}
	flights := &flights{byName: map[string]*flight{}}
	return &Client{gateway: gateway, background: newBackground(), flights: flights, id: randomID()}, nil
}

// Close gives producers up to the RequestTimeout to send what they have, and closes consumers. Then it releases what was
// taken with the client's Lock, Semaphore and Job, and closes idle connections. Close your own sessions first.
func (c *Client) Close() {
	c.background.close(c.gateway.config.RequestTimeout)
	c.closeDefaultSession()
	c.gateway.closeIdleConnections()
}

// Validate reports whether a current holder of the lock has this fencing token. It is for resources that cannot
// remember the highest token that they have seen.
func (c *Client) Validate(ctx context.Context, name string, token uint64) (bool, error) {
	if err := checkText(name); err != nil {
		return false, err
	}
	var answer struct{ Valid bool }
	request := fixed(holdRef{Name: name, Token: token})
	err := c.gateway.request(ctx, call{method: lockService + "Validate", request: request, answer: &answer, onlyReads: true})
	return answer.Valid, err
}

// LockInfo says who holds a lock, and who waits.
type LockInfo struct {
	// Holders are the first 100, by token.
	Holders []Holder
	// Waiters are the first 100, from the head of the queue.
	Waiters     []Waiter
	HolderCount int
	WaiterCount int
}

// Holder is somebody who holds a lock or permits, or leads an election.
type Holder struct {
	Session SessionID `json:"sessionId,string"`
	Owner   string
	// Token is the fencing token.
	Token uint64 `json:"token,string"`
	// Value is what a leader publishes.
	Value   []byte
	Permits int
}

// Waiter is somebody who waits for a lock.
type Waiter struct {
	Session SessionID `json:"sessionId,string"`
	Owner   string
}

// GetLock says who holds a lock, and who waits.
func (c *Client) GetLock(ctx context.Context, name string) (LockInfo, error) {
	if err := checkText(name); err != nil {
		return LockInfo{}, err
	}
	var answer struct{ Lock LockInfo }
	request := fixed(map[string]string{"name": name})
	err := c.gateway.request(ctx, call{method: lockService + "GetLock", request: request, answer: &answer, onlyReads: true})
	return answer.Lock, err
}

// Leader returns who leads an election, or nil if nobody does.
func (c *Client) Leader(ctx context.Context, election string) (*Holder, error) {
	info, err := c.GetLock(ctx, election)
	if err != nil || len(info.Holders) == 0 {
		return nil, err
	}
	return &info.Holders[0], nil
}

// Observer follows an election. Unlike the other types, it is for one goroutine.
type Observer struct {
	client   *Client
	election string
	started  bool
	last     *Holder
}

// Observe follows who leads an election. It polls four times a second, so it can miss a leader that lasted less.
func (c *Client) Observe(election string) *Observer {
	return &Observer{client: c, election: election}
}

// Next returns the current leader at first, and then waits for another leader or value; nil says that nobody leads.
// It can be called again after an error.
func (o *Observer) Next(ctx context.Context) (*Holder, error) {
	for {
		leader, err := o.client.Leader(ctx, o.election)
		if err != nil {
			return nil, err
		}
		if !o.started || !sameLeader(leader, o.last) {
			o.started, o.last = true, leader
			return leader, nil
		}
		if !sleep(ctx, observeInterval) {
			return nil, ctx.Err()
		}
	}
}

func sameLeader(a, b *Holder) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Token == b.Token && bytes.Equal(a.Value, b.Value)
}
