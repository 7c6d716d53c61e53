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
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

// post makes a request to the gateway at this URL.
func (g *gateway) post(ctx context.Context, url string, c call, r *transport.Request) ([]byte, error) {
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { r.IsSent.Store(true) }})
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url+r.Method, bytes.NewReader(r.Body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	for name, value := range r.Headers() {
		request.Header.Set(name, value)
	}
	if c.isRepeat == nil && !c.isUnrepeatable {
		// With this key, net/http itself repeats a request whose idle connection the node has just closed. It is not sent.
		request.Header["Idempotency-Key"] = nil
	}
	if c.waits {
		request.Header.Set("Connect-Timeout-Ms", strconv.FormatInt(g.longPoll.Milliseconds(), 10))
	}
	response, err := g.lanes.of(c.method).http.Do(request)
	if err != nil && !g.wasAccepted.Load() {
		// A gRPC port just closes the connection.
		return nil, fmt.Errorf("%w: is that a node's HTTP port (%s), not its gRPC port, and is TLS set as there?", err, defaultPort)
	} else if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxAnswerBytes))
	if err == nil && response.StatusCode != http.StatusOK {
		return nil, refusalOf(response, body)
	}
	return body, err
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
