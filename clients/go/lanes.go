package lockstep

import (
	"context"
	"net"
	"net/http"
	"time"
)

// Calls of one lane at a time. Each takes a connection, and a node may have as few as some hundred for all its clients.
const maxCallsPerLane = 64

// lane is the connections of one kind of call, so that a burst of one kind does not hold up the others.
type lane struct {
	http *http.Client
	// room is nil where something else bounds the calls.
	room chan struct{}
}

// lanes are those of a client.
type lanes struct {
	// keepAlives have connections that stay open, so they need no new one from a node that has none left.
	keepAlives lane
	// releases give something back.
	releases lane
	// acquisitions are bounded by their sessions.
	acquisitions lane
	others       lane
}

func newLanes(config Config) *lanes {
	shared := newHTTPClient(config)
	return &lanes{
		keepAlives:   lane{http: newHTTPClient(config)},
		releases:     lane{http: newHTTPClient(config), room: make(chan struct{}, maxCallsPerLane)},
		acquisitions: lane{http: shared},
		others:       lane{http: shared, room: make(chan struct{}, maxCallsPerLane)},
	}
}

func newHTTPClient(config Config) *http.Client {
	connectLimit := clamp(config.RequestTimeout, defaultRequestTimeout, longestPatience)
	return &http.Client{
		// HTTP/1.1, so that a request that is cancelled takes its connection with it, which may lead to a dead node.
		Transport: &http.Transport{
			DialContext:         (&net.Dialer{Timeout: connectLimit}).DialContext,
			TLSClientConfig:     config.TLS.Clone(),
			TLSHandshakeTimeout: connectLimit,
			MaxIdleConnsPerHost: 32,
			IdleConnTimeout:     30 * time.Second,
		},
		// A redirect would take the session's secret elsewhere.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

func (l *lanes) of(method string) lane {
	switch method {
	// Opening a session leaves the connection for its first keep-alive.
	case sessionService + "KeepAlive", sessionService + "OpenSession":
		return l.keepAlives
	case lockService + "Release", lockService + "Abandon", lockService + "Cancel", sessionService + "CloseSession":
		return l.releases
	case lockService + "Acquire", lockService + "Upgrade":
		return l.acquisitions
	}
	return l.others
}

func (l *lanes) closeIdleConnections() {
	for _, lane := range []lane{l.keepAlives, l.releases, l.others} {
		lane.http.CloseIdleConnections()
	}
}

// enter waits for room, and reports whether there was some before ctx ended. Call leave if so.
func (l lane) enter(ctx context.Context) bool {
	if l.room == nil {
		return true
	}
	select {
	case l.room <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (l lane) leave() {
	if l.room != nil {
		<-l.room
	}
}
