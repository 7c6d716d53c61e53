package lockstep

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"sync/atomic"
	"testing"
	"time"
)

// A node has a bounded number of HTTP connections, and turns further ones away.
func TestABurstTakesNoConnectionThatAKeepAliveOrReleaseNeeds(t *testing.T) {
	const mostConnections, burst, ttl = 200, 300, 10 * time.Second
	ctx, node := testContext(t), startCluster(t, 1)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: node.HTTP[0]})
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	isOver := make(chan struct{})
	var connections, reads, keepAlives atomic.Int32
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path.Base(r.URL.Path) {
		case "GetLock":
			reads.Add(1)
			<-isOver
			return
		case "KeepAlive":
			keepAlives.Add(1)
		}
		proxy.ServeHTTP(w, r)
	}))
	server.Config.ConnState = func(connection net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			connections.Add(-1)
		} else if state == http.StateNew && connections.Add(1) > mostConnections {
			connection.Close()
		}
	}
	server.Start()
	defer server.Close()
	defer close(isOver)
	client := must(NewClient(Config{Endpoints: []string{server.URL}, RequestTimeout: stepLimit}))
	captureLog(client)
	session := newSession(t, client, ttl)
	lock := must(session.Lock(ctx, "burst"))
	for n := range burst {
		go client.GetLock(ctx, fmt.Sprint("burst/", n))
	}
	until(t, "the burst has arrived", func() bool { return reads.Load() >= 50 })
	before := keepAlives.Load()
	until(t, "a keep-alive arrives, or it is lost", func() bool { return keepAlives.Load() > before || lock.Err() != nil })
	if err := lock.Release(ctx); err != nil {
		t.Fatal(err)
	}
}
