package locksteptest

import (
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
	"github.com/lockstep-dev/lockstep/clients/go/internal/testcluster"
)

func must[T any](value T, err error) T {
	return testcluster.Must(value, err)
}

func TestANodeLivesAsLongAsItsTest(t *testing.T) {
	t.Setenv("LOCKSTEP_NODE_BIN", testcluster.Program("lockstep-node"))
	var addresses []string
	t.Run("locks, sessions and leases expire", func(t *testing.T) {
		node := Start(t)
		ctx, client := t.Context(), node.Client
		addresses = []string{node.ClientAddress, node.HTTPAddress, node.RedisAddress, node.SQSAddress}
		for _, address := range addresses {
			must(net.Dial("tcp", address)).Close()
		}

		lock := must(client.Lock(ctx, "orders/42"))
		if count, err := node.ExpireLock("orders/42"), lock.Renew(ctx); count != 1 || !errors.Is(err, lockstep.ErrSessionLost) {
			t.Errorf("%d sessions expired, and the holder hears: %v", count, err)
		}
		session := must(client.NewSession(ctx, lockstep.SessionOptions{}))
		defer session.Close(ctx)
		must(session.Lock(ctx, "orders/42", lockstep.NoWait()))
		if !node.ExpireSession(session.ID()) || must(client.GetLock(ctx, "orders/42")).HolderCount != 0 {
			t.Error("the session lives on")
		}

		queue := client.Queue("orders")
		must(0, queue.Declare(ctx, lockstep.QueueSettings{}))
		must(queue.Producer().Publish(ctx, lockstep.Message{}))
		delivery := must(must(queue.Consumer(1)).Receive(ctx))
		if count, err := node.ExpireLeases("orders"), delivery.Extend(ctx); count != 1 || !errors.Is(err, lockstep.ErrLeaseLost) {
			t.Errorf("%d leases expired, and the consumer hears: %v", count, err)
		}
	})
	for _, address := range addresses {
		if connection, err := net.Dial("tcp", address); err == nil {
			connection.Close()
			t.Errorf("%s is still open", address)
		}
	}
}

// failing passes on why it fails, instead of failing the test.
type failing struct {
	testing.TB
	why string
}

func (f *failing) Fatalf(format string, args ...any) {
	f.why = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestAMissingProgramNamesTheRemedy(t *testing.T) {
	t.Setenv("LOCKSTEP_NODE_BIN", filepath.Join(t.TempDir(), "absent"))
	test := &failing{TB: t}
	var starting sync.WaitGroup
	starting.Go(func() { Start(test) })
	starting.Wait()
	if why := test.why; !strings.Contains(why, "absent") || !strings.Contains(why, "LOCKSTEP_NODE_BIN") {
		t.Error(why)
	}
}
