package lockstep

import (
	"context"
	"testing"

	"github.com/lockstep-dev/lockstep/clients/go/internal/testcluster"
)

const requestLimit, stepLimit, poll = testcluster.RequestLimit, testcluster.StepLimit, testcluster.Poll

var until = testcluster.Until

// cluster is real nodes, with this package's ways to reach them.
type cluster struct{ *testcluster.Cluster }

func startCluster(t testing.TB, size int, settings ...string) *cluster {
	return &cluster{testcluster.Start(t, size, settings...)}
}

func (c *cluster) client() *Client {
	return must(NewClient(Config{Endpoints: c.HTTP, RequestTimeout: requestLimit}))
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 3*stepLimit)
	t.Cleanup(cancel)
	return ctx
}

func must[T any](value T, err error) T {
	return testcluster.Must(value, err)
}
