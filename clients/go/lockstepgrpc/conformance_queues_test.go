package lockstepgrpc

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
)

func (s step) message(value string) lockstep.Message {
	return lockstep.Message{Data: []byte(value), Key: s.Key, ID: s.ID, Priority: int(s.Priority), Delay: inMillis(s.Delay), Headers: s.Headers}
}

func (s step) queueSettings() lockstep.QueueSettings {
	return lockstep.QueueSettings{
		Partitions: 1, MaxBytes: s.MaxBytes, MaxDeliveries: s.MaxDeliveries, SingleActiveConsumer: s.SingleActive,
		MinBackoff: inMillis(s.MinBackoff), MaxBackoff: inMillis(s.MaxBackoff), AttemptTimeout: inMillis(s.AttemptTimeout),
		DeadLettersBlockKey: s.DeadLettersBlockKey, DeletionProtection: s.DeletionProtection,
	}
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
	case "delete_queue":
		return nil, queue.Delete(ctx)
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
	case "deliverable":
		info, err := queue.Describe(ctx)
		return info.Deliverable, err
	case "cancel_delayed":
		return queue.CancelDelayed(ctx, s.ID)
	case "redrive":
		return nil, administer(r.cluster, "lockstep.queue.v1.QueueService/Redrive", map[string]any{"queue": r.scope})
	case "work":
		return s.work(ctx, queue)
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
	case "follow_up":
		r.followUps.Store(on, s)
		return nil, nil
	case "ack":
		if given, ok := r.followUps.Load(on); ok {
			followUp := given.(step)
			return nil, on.(*lockstep.Delivery).AckWithFollowUp(ctx, r.scope+followUp.Name, followUp.message(followUp.Value))
		}
		return nil, on.(*lockstep.Delivery).Ack(ctx)
	case "nack":
		return nil, on.(*lockstep.Delivery).NackAfter(ctx, 0, nil)
	case "reject":
		return nil, on.(*lockstep.Delivery).Reject(ctx, nil)
	}
	return nil, errNoSuchOperation
}

// work runs a worker until its handler succeeds, and reports whether the retries have taken the step's delay.
func (s step) work(ctx context.Context, queue *lockstep.Queue) (bool, error) {
	working, stop := context.WithCancel(ctx)
	defer stop()
	var attempts []time.Time
	err := queue.Work(working, func(context.Context, *lockstep.Delivery) error {
		if attempts = append(attempts, time.Now()); len(attempts) <= s.Size {
			return errors.New("not yet")
		}
		stop()
		return nil
	})
	if len(attempts) <= s.Size {
		return false, err
	}
	return attempts[s.Size].Sub(attempts[0]) >= inMillis(s.Delay), nil
}

func (r *run) performOnSchedule(ctx context.Context, s step, _ any) (any, error) {
	schedule := r.client.Schedule(r.scope)
	switch s.Do {
	case "put_schedule":
		return nil, schedule.Put(ctx, lockstep.ScheduleSpec{Cron: s.Cron, TimeZone: s.TimeZone, Queue: r.scope, Message: s.message(s.Value)})
	case "get_schedule":
		info, err := schedule.Describe(ctx)
		return map[string]any{"cron": info.Spec.Cron, "time_zone": info.Spec.TimeZone, "paused": info.Paused}, err
	case "pause_schedule":
		return nil, schedule.Pause(ctx)
	case "resume_schedule":
		return nil, schedule.Resume(ctx)
	case "delete_schedule":
		return nil, schedule.Delete(ctx)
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
