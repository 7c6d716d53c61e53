package lockstepgrpc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"testing"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
	"github.com/lockstep-dev/lockstep/clients/go/internal/testcluster"
)

var protocols = map[string]func(*testcluster.Cluster) lockstep.Config{
	"gateway": func(c *testcluster.Cluster) lockstep.Config {
		return lockstep.Config{Endpoints: c.HTTP, RequestTimeout: testcluster.RequestLimit}
	},
	"gRPC": func(c *testcluster.Cluster) lockstep.Config { return configOf(c.Endpoints...) },
}

func configOf(endpoints ...string) lockstep.Config {
	return lockstep.Config{Endpoints: endpoints, Transport: Transport, RequestTimeout: testcluster.RequestLimit}
}

func newClient(t *testing.T, config lockstep.Config) *lockstep.Client {
	client := must(lockstep.NewClient(config))
	t.Cleanup(client.Close)
	return client
}

// endSession closes a session behind its back, as an administrator would.
func endSession(cluster *testcluster.Cluster, id lockstep.SessionID) error {
	return administer(cluster, "lockstep.session.v1.SessionService/CloseSession", map[string]any{"sessionId": fmt.Sprint(uint64(id)), "atOnce": true})
}

// administer makes a request that the client has no call for.
func administer(cluster *testcluster.Cluster, method string, request any) error {
	response := must(http.Post("http://"+cluster.HTTP[0]+"/"+method, "application/json", bytes.NewReader(must(json.Marshal(request)))))
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}

// pull returns a function that waits for the next event of a watch.
func pull[T any](t *testing.T, watch iter.Seq2[T, error]) func() (T, error) {
	next, stop := iter.Pull2(watch)
	t.Cleanup(stop)
	return func() (T, error) {
		event, err, isOpen := next()
		if !isOpen {
			err = errors.New("the watch is over")
		}
		return event, err
	}
}

func inBackground(work func() error) <-chan error {
	ended := make(chan error, 1)
	go func() { ended <- work() }()
	return ended
}

func reasonOf(err error) string {
	if refusal, ok := errors.AsType[*lockstep.Error](err); ok {
		return refusal.Reason
	}
	return ""
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 3*testcluster.StepLimit)
	t.Cleanup(cancel)
	return ctx
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func must[T any](value T, err error) T {
	return testcluster.Must(value, err)
}

func check(err error) {
	must(0, err)
}
