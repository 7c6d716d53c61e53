package lockstep

import (
	"fmt"
	"testing"
	"time"
)

func TestCalendars(t *testing.T) {
	node := startCluster(t, 1)
	for name, test := range map[string]func(*testing.T, *cluster){
		"a schedule keeps its spec, and tells its times":              scheduleTimes,
		"a run has its period's length, and a refusal frees the lock": cronRuns,
	} {
		t.Run(name, func(t *testing.T) { test(t, node) })
	}
}

func scheduleTimes(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	consumer, topic, schedule := must(filledQueue(t, client, "ticks", QueueSettings{}).Consumer(1)), client.Topic("clock"), client.Schedule("tick")
	fails(t, "Create", topic.Create(ctx), nil)
	fails(t, "Subscribe", topic.Subscribe(ctx, "ticks", nil), nil)
	message := Message{Data: []byte("tick"), Key: "key", TTL: time.Hour, Headers: map[string]string{"unit": "second"}}
	spec := ScheduleSpec{Cron: "* * * * * *", TimeZone: "Asia/Kolkata", Topic: "clock", Message: message, CatchUp: new(0)}
	fails(t, "Put", schedule.Put(ctx, spec), nil)
	headers := must(consumer.Receive(ctx)).Headers
	var published int64
	must(fmt.Sscan(headers[ScheduleTimeHeader], &published))
	equal(t, "the name", headers[ScheduleNameHeader], "tick")
	var info ScheduleInfo
	until(t, "it is recorded", func() bool { info = must(schedule.Describe(ctx)); return info.Last.UnixMilli() >= published })
	equal(t, "Describe", info, ScheduleInfo{Spec: spec, Last: info.Last, Next: info.Last.Add(time.Second), Skipped: info.Skipped})
	fails(t, "Pause", schedule.Pause(ctx), nil)
	equal(t, "the next time", must(schedule.Describe(ctx)).Next, time.Time{})
	for name, wrong := range map[string]ScheduleSpec{
		"no target": {Cron: spec.Cron}, "two targets": {Cron: spec.Cron, Queue: "ticks", Topic: "clock"}, "cron": {Cron: "x", Queue: "ticks"},
	} {
		equal(t, name, reasonOf(schedule.Put(ctx, wrong)), "INVALID_ARGUMENT")
	}
}

func cronRuns(t *testing.T, node *cluster) {
	ctx, client := testContext(t), node.client()
	defer client.Close()
	equal(t, "a cron job's period", must(client.CronJob("hourly", "0 * * * *").Next(ctx)).Length, time.Hour)
	equal(t, "another job's", must(client.Job("minutely", time.Minute).Next(ctx)).Length, time.Minute)
	for name, wrong := range map[string]*Job{
		"no expression":     client.CronJob("wrong", ""),
		"a wrong one":       client.CronJob("wrong", "x"),
		"a wrong zone":      client.CronJob("wrong", "0 * * * *", TimeZone("Mars/Olympus")),
		"an offset":         client.CronJob("wrong", "0 * * * *", Offset(time.Second)),
		"a zone of no cron": client.Job("wrong", time.Hour, TimeZone("Europe/Berlin")),
	} {
		_, err := wrong.Next(ctx)
		equal(t, name, reasonOf(err), "INVALID_ARGUMENT")
		equal(t, "holders", must(client.GetLock(ctx, "wrong")).HolderCount, 0)
	}
}
