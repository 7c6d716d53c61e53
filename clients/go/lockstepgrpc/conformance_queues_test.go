package lockstepgrpc

import (
	"context"
	"errors"
	"strings"
	"sync"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
)

func (s step) message(value string) lockstep.Message {
	return lockstep.Message{Data: []byte(value), Key: s.Key, ID: s.ID, Priority: int(s.Priority), Delay: inMillis(s.Delay), Headers: s.Headers}
}

func (s step) queueSettings() lockstep.QueueSettings {
	return lockstep.QueueSettings{Partitions: 1, MaxBytes: s.MaxBytes, MaxDeliveries: s.MaxDeliveries, SingleActiveConsumer: s.SingleActive}
}

// sendAll sends the step's values without waiting in between.
func (s step) sendAll(ctx context.Context, producer *lockstep.Producer) error {
	for _, value := range s.Values {
		if _, err := producer.Send(ctx, s.message(value)); err != nil {
			return err
		}
	}
	return producer.Flush(ctx)
}

func (r *run) performOnQueue(ctx context.Context, s step, on any) (any, error) {
	queue := r.client.Queue(r.scope)
	switch s.Do {
	case "create_queue":
		return nil, queue.Create(ctx, s.queueSettings())
	case "publish":
		_, err := r.producer.Publish(ctx, s.message(s.Value))
		return nil, err
	case "publish_all":
		return nil, s.sendAll(ctx, r.producer)
	case "publish_and_close":
		var producers sync.WaitGroup
		failures := make([]error, s.Size)
		for at := range failures {
			producers.Go(func() {
				producer := queue.Producer()
				_, err := producer.Publish(ctx, s.message(s.Value))
				failures[at] = errors.Join(err, producer.Close(ctx))
			})
		}
		producers.Wait()
		return nil, errors.Join(failures...)
	case "depth":
		info, err := queue.Describe(ctx)
		d := info.Depth
		return map[string]int64{"ready": d.Ready, "delayed": d.Delayed, "in_flight": d.InFlight, "dead": d.Dead}, err
	case "consumer":
		return queue.Consumer(s.Size)
	case "drop":
		on.(*lockstep.Consumer).Stop()
		return nil, nil
	case "receive":
		delivery, err := on.(*lockstep.Consumer).Receive(ctx)
		if err != nil {
			return nil, err
		}
		return described{delivery, map[string]any{"value": string(delivery.Data), "attempts": delivery.Attempts}}, nil
	case "ack":
		return nil, on.(*lockstep.Delivery).Ack(ctx)
	case "nack":
		return nil, on.(*lockstep.Delivery).NackAfter(ctx, 0, nil)
	case "reject":
		return nil, on.(*lockstep.Delivery).Reject(ctx, nil)
	}
	return nil, errNoSuchOperation
}

func (r *run) performOnTopic(ctx context.Context, s step, _ any) (any, error) {
	topic, subscriber := r.client.Topic(r.scope), r.client.Queue(r.scope+s.Name)
	switch s.Do {
	case "create_topic":
		return nil, topic.Create(ctx)
	case "delete_topic":
		return nil, topic.Delete(ctx)
	case "create_subscriber":
		return nil, subscriber.Create(ctx, s.queueSettings())
	case "delete_subscriber":
		return nil, subscriber.Delete(ctx)
	case "subscribe":
		return nil, topic.Subscribe(ctx, r.scope+s.Name, s.Headers)
	case "unsubscribe":
		return nil, topic.Unsubscribe(ctx, r.scope+s.Name)
	case "subscriptions":
		info, err := topic.Describe(ctx)
		filters := map[string]map[string]string{}
		for _, subscription := range info.Subscriptions {
			filters[strings.TrimPrefix(subscription.Queue, r.scope)] = subscription.Filter
		}
		return filters, err
	case "publish_to_topic":
		producer := topic.Producer()
		return nil, errors.Join(s.sendAll(ctx, producer), producer.Close(ctx))
	case "subscriber_depth":
		info, err := subscriber.Describe(ctx)
		return info.Depth.Ready, err
	case "drain_subscriber":
		return drain(ctx, subscriber, s.Size)
	}
	return nil, errNoSuchOperation
}

// drain takes so many messages, one at a time.
func drain(ctx context.Context, queue *lockstep.Queue, count int) (values []string, err error) {
	consumer := must(queue.Consumer(1))
	defer consumer.Close(ctx)
	for range count {
		delivery, err := consumer.Receive(ctx)
		if err == nil {
			values, err = append(values, string(delivery.Data)), delivery.Ack(ctx)
		}
		if err != nil {
			return nil, err
		}
	}
	return values, nil
}
