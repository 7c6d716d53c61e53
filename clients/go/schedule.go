package lockstep

import (
	"context"
	"time"
)

// Each message of a schedule has these headers.
const (
	// ScheduleNameHeader names the schedule.
	ScheduleNameHeader = "lockstep-schedule"
	// ScheduleTimeHeader says which time the message is for, as Unix time in milliseconds.
	ScheduleTimeHeader = "lockstep-scheduled-ms"
)

// Schedule has the cluster publish a message at each time of a cron expression, exactly once, with no client running.
type Schedule struct {
	client *Client
	name   string
}

// ScheduleSpec says what a schedule publishes, and when.
type ScheduleSpec struct {
	// Cron has five fields, such as "0 2 * * MON-FRI", or six with the seconds first.
	Cron string `json:"cron"`
	// TimeZone is a name such as "Europe/Berlin". The default is UTC.
	TimeZone string `json:"timeZone,omitzero"`
	// Queue, or else Topic, gets the messages. It must exist.
	Queue string `json:"queue,omitzero"`
	Topic string `json:"topic,omitzero"`
	// Message has at most 16 KiB and 32 headers, and neither a Delay nor an ID.
	Message Message `json:"message"`
	// CatchUp says how many missed times before the latest are still published, oldest first: up to 1,000; nil means 100.
	CatchUp *int `json:"catchUp,omitzero"`
}

// ScheduleInfo describes a schedule.
type ScheduleInfo struct {
	Spec   ScheduleSpec
	Paused bool
	// Next is the oldest time that is not published yet; zero while it is paused.
	Next time.Time
	// Last is the latest time that is published; zero if there is none.
	Last time.Time
	// Skipped counts the times that were too old for CatchUp.
	Skipped uint64 `json:"skipped,string"`
	// LastError says why the last attempt to publish has failed, if it has. The cluster keeps trying.
	LastError string `json:"error"`
	// Maker is the user who put it last. It publishes only while that user may.
	Maker string
	// Manager is what alone may change it, such as a Kubernetes object.
	Manager string
}

// Schedule names a schedule. It makes no request.
func (c *Client) Schedule(name string) *Schedule {
	return &Schedule{client: c, name: name}
}

// Put creates the schedule, which starts with its next time, or replaces its spec. The same spec again changes no time and
// ends no pause, so you can call it when your program starts. It needs the rights `queue use` on the schedule's name, and
// `queue publish` on its target.
func (s *Schedule) Put(ctx context.Context, spec ScheduleSpec) error {
	if (spec.Queue == "") == (spec.Topic == "") {
		return invalid("a schedule publishes to either a Queue or a Topic: set one of them")
	}
	sealed, _, err := spec.Message.seal()
	if err != nil {
		return err
	}
	request := map[string]any{"name": s.name, "spec": struct {
		ScheduleSpec
		Message wireMessage `json:"message"`
	}{spec, sealed}}
	return s.client.administer(ctx, scheduleService+"PutSchedule", request, s.name, spec.Queue, spec.Topic)
}

// Describe returns the schedule's spec, and how far it has come.
func (s *Schedule) Describe(ctx context.Context) (ScheduleInfo, error) {
	var answer struct {
		Schedule struct {
			ScheduleInfo
			NextMillis int64 `json:"nextMs,string"`
			LastMillis int64 `json:"lastMs,string"`
		}
	}
	err := s.client.read(ctx, scheduleService+"GetSchedule", s.name, named{Name: s.name}, &answer)
	info := answer.Schedule.ScheduleInfo
	info.Next, info.Last = timeOrZero(answer.Schedule.NextMillis), timeOrZero(answer.Schedule.LastMillis)
	return info, err
}

// Pause stops publishing. A message that is under way may still arrive.
func (s *Schedule) Pause(ctx context.Context) error {
	return s.client.administer(ctx, scheduleService+"PauseSchedule", named{Name: s.name}, s.name)
}

// Resume goes on with the next time. Those of the pause are left out.
func (s *Schedule) Resume(ctx context.Context) error {
	return s.client.administer(ctx, scheduleService+"ResumeSchedule", named{Name: s.name}, s.name)
}

// Delete deletes the schedule. What it has published stays.
func (s *Schedule) Delete(ctx context.Context) error {
	return s.client.deleteNamed(ctx, scheduleService+"DeleteSchedule", s.name)
}

func timeOrZero(unixMillis int64) time.Time {
	if unixMillis == 0 {
		return time.Time{}
	}
	return time.UnixMilli(unixMillis).UTC()
}
