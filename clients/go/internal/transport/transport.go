// Package transport is what the client needs of a protocol other than the gateway's.
//
// A transport carries one attempt to one node. Retries, failover, leases and identities stay in the client, so they are
// the same on every protocol. Bodies of requests are protobuf's JSON, as the gateway has them.
package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"net/url"
	"sync/atomic"
	"time"
)

// ErrOverdue says that the node has not answered in time.
var ErrOverdue = errors.New("no answer")

// Transport is a protocol.
type Transport interface {
	// DefaultPort is that of an endpoint that names none.
	DefaultPort() string
	// Link does not connect before the first request. The endpoint's scheme is http or https.
	Link(endpoint *url.URL, config *tls.Config) Link
}

// Link is the way to one endpoint. Its errors are a *Refusal if the node has answered. Its calls end with their context.
type Link interface {
	// Call returns the body of the answer.
	Call(ctx context.Context, request *Request) ([]byte, error)
	// Execute sends an operation of the cache through a pipe. An error, even a refusal, may be due to another caller's.
	Execute(ctx context.Context, attempt *Piped, call *CacheCall) (Result, error)
	// Operate sends an operation of a session through a pipe.
	Operate(ctx context.Context, attempt *Piped, call *LockCall) ([]Grant, error)
	// Stream returns when the node has accepted a request that has many answers. next waits for one of them.
	Stream(ctx context.Context, request *Request) (next func() ([]byte, error), err error)
	// Retire has later requests use a new connection, unless the present one is younger than age. The old one is closed
	// after its last request.
	Retire(age time.Duration)
}

// Request is one attempt.
type Request struct {
	// Method is /package.Service/Method.
	Method string
	Body   []byte
	// These are the values of the headers that Headers names. Each may be empty.
	Token, ID, Deadline, Traceparent string
	// IsSent is set before the node can know of the request.
	IsSent *atomic.Bool
}

// Headers returns the request's headers, with their names in lower case.
func (r *Request) Headers() map[string]string {
	headers := map[string]string{}
	add := func(name, prefix, value string) {
		if value != "" {
			headers[name] = prefix + value
		}
	}
	add("authorization", "Bearer ", r.Token)
	add("lockstep-request-id", "", r.ID)
	add("lockstep-deadline", "", r.Deadline)
	add("traceparent", "", r.Traceparent)
	return headers
}

// Piped is an attempt that goes through a pipe: a stream that many callers share. That saves the most frequent calls the cost
// of JSON and of a request of their own. What a pipe cannot carry fails as if its connection had.
type Piped struct {
	Token string
	// Overdue ends the attempt with ErrOverdue.
	Overdue <-chan time.Time
	// IsSent says afterwards whether the node may know of it.
	IsSent bool
}

// Refusal is a node's answer that it has not carried out a request, or one of its items.
type Refusal struct {
	// Code is a gRPC status code.
	Code       uint
	Reason     string
	Message    string
	Metadata   map[string]string
	RetryAfter time.Duration `json:"retryAfterMs"`
}

func (r *Refusal) Error() string {
	return r.Message
}
