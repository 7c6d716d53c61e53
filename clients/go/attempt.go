package lockstep

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"
)

// attempt is one HTTP request.
type attempt struct {
	// from is the client's node when it began, and index the endpoint that it went to.
	from   *node
	index  int
	began  time.Time
	sent   instant
	cancel context.CancelFunc
	// isSent is false as long as no node can know of it.
	isSent atomic.Bool

	// These are set when it has ended.
	body []byte
	err  error
}

// send asks one node once, and keeps the body of an answer that is no refusal.
func (g *gateway) send(ctx context.Context, a *attempt, c call, message any) error {
	token, err := g.config.token()
	if err != nil {
		return err
	}
	body, err := encode(message)
	if err != nil {
		return err
	}
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { a.isSent.Store(true) }})
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, g.urls[a.index]+c.method, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if c.isRepeat == nil && !c.isUnrepeatable {
		// With this key, net/http itself repeats a request whose idle connection the node has just closed. It is not sent.
		request.Header["Idempotency-Key"] = nil
	}
	if c.waits {
		request.Header.Set("Connect-Timeout-Ms", strconv.FormatInt(g.longPoll.Milliseconds(), 10))
	}
	if c.requestID != "" {
		request.Header.Set("Lockstep-Request-Id", c.requestID)
	}
	if c.requestID != "" || c.expires {
		end, _ := ctx.Deadline()
		request.Header.Set("Lockstep-Deadline", g.clock.deadline(time.Until(end)))
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := g.lanes.of(c.method).http.Do(request)
	if err != nil && !g.wasAccepted.Load() {
		// A gRPC port just closes the connection.
		return fmt.Errorf("%w: is that a node's HTTP port (%s), not its gRPC port, and is TLS set as there?", err, defaultPort)
	} else if err != nil {
		return err
	}
	defer response.Body.Close()
	if a.body, err = io.ReadAll(io.LimitReader(response.Body, maxAnswerBytes)); err != nil {
		return err
	}
	if response.StatusCode == http.StatusOK {
		return nil
	}
	refusal := refusalOf(response, a.body)
	g.clock.hear(refusal.Metadata["clock"])
	return refusal
}

func (a *attempt) decode(url string, answer any) error {
	if answer == nil {
		answer = &struct{}{}
	}
	if err := decode(a.body, answer); err != nil {
		return fmt.Errorf("%s does not answer as a node's HTTP port does: %w", url, err)
	}
	return nil
}

func refusalOf(response *http.Response, body []byte) *Error {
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
