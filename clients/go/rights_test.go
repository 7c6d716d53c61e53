package lockstep

import (
	"context"
	"testing"
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/testcluster"
)

func TestProducersAndWorkersNeedOnlyTheirOwnRights(t *testing.T) {
	ctx := testContext(t)
	nodes := testcluster.Deploy(t, "web=queue publish orders,queue publish events", "worker=queue consume orders,queue publish shipments")
	as := func(user string) *Client {
		for name, value := range nodes.Users[user] {
			t.Setenv(name, value)
		}
		config := must(ConfigFromEnv())
		config.Endpoints, config.RequestTimeout = []string{nodes.Balancer}, requestLimit
		client := must(NewClient(config))
		t.Cleanup(client.Close)
		return client
	}
	admin, web, worker := as("admin"), as("web"), as("worker")
	filledQueue(t, admin, "orders", QueueSettings{})
	shipments := filledQueue(t, admin, "shipments", QueueSettings{})
	fails(t, "Create", admin.Topic("events").Create(ctx), nil)
	fails(t, "Subscribe", admin.Topic("events").Subscribe(ctx, "orders", nil), nil)

	for _, producer := range []*Producer{web.Queue("orders").Producer(), web.Topic("events").Producer()} {
		must(producer.Publish(ctx, Message{}))
		fails(t, "Close", producer.Close(ctx), nil)
	}
	must(web.Queue("orders").Producer().Publish(ctx, Message{ID: "reminder", Delay: time.Hour}))
	equal(t, "CancelDelayed", must(web.Queue("orders").CancelDelayed(ctx, "reminder")), true)
	equal(t, "deliverable", must(web.Queue("orders").Describe(ctx)).Deliverable, 2)
	ship := func(ctx context.Context, delivery *Delivery) error {
		if err := delivery.Extend(ctx); err != nil {
			return err
		}
		return delivery.AckWithFollowUp(ctx, "shipments", Message{})
	}
	equal(t, "a publisher's worker", reasonOf(web.Queue("orders").Work(ctx, ship)), "PERMISSION_DENIED")
	_, err := worker.Queue("orders").Producer().Publish(ctx, Message{})
	equal(t, "a consumer's publish", reasonOf(err), "PERMISSION_DENIED")

	inBackground(func() error { return worker.Queue("orders").Work(ctx, ship) })
	awaitDepth(t, worker.Queue("orders"), Depth{})
	awaitDepth(t, shipments, Depth{Ready: 2})
}
