package lockstep

import (
	"context"
	"net"
	"net/http"
	"time"
)

// Calls of one lane at a time. Each takes a connection, and a node may have as few as some hundred for all its clients.
const maxCallsPerLane = 64

// Connections that a lane keeps to a node after a burst.
const maxIdleConnections = 32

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
	// polls are bounded by their consumers.
	polls lane
	// settlements keep leases alive.
	settlements lane
	// publishes and cache are where the load is, so all their connections stay open.
	publishes, cache lane
	others           lane
}

func newLanes(config Config) *lanes {
	shared := newHTTPClient(config, maxIdleConnections)
	bounded := func(client *http.Client) lane { return lane{http: client, room: make(chan struct{}, maxCallsPerLane)} }
	return &lanes{
		keepAlives:   lane{http: newHTTPClient(config, maxIdleConnections)},
		releases:     bounded(newHTTPClient(config, maxIdleConnections)),
		acquisitions: lane{http: shared},
		polls:        lane{http: shared},
		settlements:  bounded(newHTTPClient(config, maxIdleConnections)),
		publishes:    bounded(newHTTPClient(config, maxCallsPerLane)),
		cache:        bounded(newHTTPClient(config, maxCallsPerLane)),
		others:       bounded(shared),
	}
}

func newHTTPClient(config Config, maxIdle int) *http.Client {
	connectLimit := clamp(config.RequestTimeout, defaultRequestTimeout, longestPatience)
	return &http.Client{
		// HTTP/1.1, so that a request that is cancelled takes its connection with it, which may lead to a dead node.
		Transport: &http.Transport{
			DialContext:         (&net.Dialer{Timeout: connectLimit}).DialContext,
			TLSClientConfig:     config.TLS.Clone(),
			TLSHandshakeTimeout: connectLimit,
			MaxIdleConnsPerHost: maxIdle,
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
	case queueService + "Receive":
		return l.polls
	case queueService + "Settle":
		return l.settlements
	case queueService + "Publish", topicService + "Publish":
		return l.publishes
	case cacheService + "Execute", cacheService + "Transact":
		return l.cache
	}
	return l.others
}

func (l *lanes) closeIdleConnections() {
	for _, lane := range []lane{l.keepAlives, l.releases, l.settlements, l.publishes, l.cache, l.others} {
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
