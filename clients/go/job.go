package lockstep

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"
)

const (
	defaultCatchUp = 100
	// The cluster is asked at least this often, because its clock may be set, and timers stop during a suspend.
	longestJobSleep = time.Minute
	// A run that failed is tried again after this, and twice as long each time, but at most after a period.
	jobRetryPause        = 5 * time.Second
	longestJobRetryPause = 5 * time.Minute
	// The cluster corrects its clock by less than this while the nodes' clocks are right.
	clockSlack = 2 * time.Second
)

// Job runs once for each period, across all processes that use its name. A period that was not completed is run
// again, so the work should be safe to repeat; one that was completed never is.
//
// As with Client.Lock, the deadlock detector counts the job's lock as the calling goroutine's.
type Job struct {
	client *Client
	name   string
	// A job has one of these two.
	every time.Duration
	cron  *string

	options options
}

// Run is one period of a job, with the job's lock. Release leaves the period due.
type Run struct {
	*Hold
	// Start is when the period began, by the cluster's clock.
	Start time.Time
	// Length is the time from Start until the next period begins.
	Length time.Duration
	// Skipped counts the periods before it that were never completed, and were too old for CatchUp.
	Skipped uint64

	isCompleted atomic.Bool
}

// Offset shifts a job's periods, which otherwise start at multiples of their length since 1970, UTC.
func Offset(offset time.Duration) Option {
	return func(o *options) { o.offset = offset }
}

// CatchUp says how many missed periods a job still runs, oldest first; the default is 100, and a CronJob takes up
// to 1,000.
func CatchUp(periods int) Option {
	return func(o *options) { o.catchUp = periods }
}

// TimeZone names that of a CronJob's expression, such as "Europe/Berlin". The default is UTC.
func TimeZone(name string) Option {
	return func(o *options) { o.timeZone = name }
}

// StartWithNext has a new job wait for the next period. Otherwise it runs the current one at once.
func StartWithNext() Option {
	return func(o *options) { o.startWithNext = true }
}

// Job names a job with a period of 100 ms to 366 days. Of the options, Offset, StartWithNext, CatchUp and MaxHold apply.
func (c *Client) Job(name string, every time.Duration, options ...Option) *Job {
	return &Job{client: c, name: name, every: every, options: collect(options)}
}

// CronJob names a job whose periods last from one time of a cron expression to the next. That has five fields, such as
// "0 2 * * MON-FRI", or six with the seconds first. Of the options, TimeZone, StartWithNext, CatchUp and MaxHold apply.
func (c *Client) CronJob(name, cron string, options ...Option) *Job {
	return &Job{client: c, name: name, cron: &cron, options: collect(options)}
}

// Run calls work for each period that falls to this process, and completes the period if that returns nil. A failure is
// logged and tried again. The context of work ends with ctx, and before anybody else can run the job.
//
// It outlasts outages, and returns when ctx ends or the cluster refuses.
func (j *Job) Run(ctx context.Context, work func(context.Context, *Run) error) error {
	var failed time.Time
	var pause time.Duration
	for ctx.Err() == nil {
		run, err := j.Next(ctx)
		if err != nil {
			return err
		}
		if err := run.perform(ctx, work); err != nil {
			j.client.gateway.config.Logf("lockstep: job %q failed for the period from %v: %v", j.name, run.Start, err)
			if !run.Start.Equal(failed) {
				failed, pause = run.Start, 0
			}
			pause = run.pauseAfter(pause)
			sleep(ctx, pause)
		}
	}
	return ctx.Err()
}

// pauseAfter returns the pause after a failed run, given the one before for the same period.
func (r *Run) pauseAfter(previous time.Duration) time.Duration {
	return clamp(r.Length, 0, clamp(2*previous, jobRetryPause, longestJobRetryPause))
}

// Next waits until a period is due and falls to this process. Complete or release the run.
func (j *Job) Next(ctx context.Context) (*Run, error) {
	for {
		run, wait, err := j.poll(ctx)
		if run != nil || err != nil {
			return run, err
		}
		if !sleep(ctx, clamp(wait, 0, longestJobSleep)) {
			return nil, ctx.Err()
		}
	}
}

// Due returns the oldest period that is due, or nil. It waits for a run of another process, which may yet fail.
func (j *Job) Due(ctx context.Context) (*Run, error) {
	run, _, err := j.poll(ctx)
	return run, err
}

// poll returns a run, or the time until the next one.
func (j *Job) poll(ctx context.Context) (*Run, time.Duration, error) {
	if err := j.check(); err != nil {
		return nil, 0, err
	}
	for failures := 1; ; failures++ {
		run, wait, err := j.begin(ctx)
		if !isOutage(err) && !errors.Is(err, ErrSessionLost) && !errors.Is(err, ErrNotHeld) {
			return run, wait, err
		}
		if !sleep(ctx, backoff(failures)) {
			return nil, 0, ctx.Err()
		}
	}
}

// check leaves a cron expression and its time zone to the cluster.
func (j *Job) check() error {
	if catchUp := j.options.catchUp; catchUp < 0 {
		return fmt.Errorf("lockstep: CatchUp must be 0 or more, not %d", catchUp)
	}
	if j.cron != nil && (*j.cron == "" || j.options.offset != 0) {
		return invalid(`a CronJob takes a cron expression such as "0 2 * * *", and no Offset`)
	} else if j.cron != nil {
		return nil
	}
	if err := checkSpan("a job's period", j.every); err != nil {
		return err
	}
	if offset := j.options.offset; offset < 0 || offset >= j.every {
		return fmt.Errorf("lockstep: Offset must be 0 or more and less than the period of %v, not %v", j.every, offset)
	}
	return nil
}

func (j *Job) begin(ctx context.Context) (*Run, time.Duration, error) {
	lock, err := j.client.Lock(ctx, j.name, func(o *options) { o.maxHold, o.waitsForOwn = j.options.maxHold, true })
	if err != nil {
		return nil, 0, err
	}
	var answer struct {
		Start   int64         `json:"startMs,string"`
		Wait    int64         `json:"waitMs,string"`
		Skipped uint64        `json:"skipped,string"`
		Length  time.Duration `json:"periodMs"`
	}
	catchUp := min(int64(j.options.catchUp), math.MaxUint32)
	schedule := map[string]any{
		"periodMs": millis(j.every), "offsetMs": j.options.offset.Milliseconds(), "cron": j.cron, "timeZone": j.options.timeZone,
		"catchUp": catchUp, "startWithNext": j.options.startWithNext,
	}
	if err = lock.call(ctx, "BeginRun", schedule, &answer); err == nil {
		err = lock.Err()
	}
	wait := time.Duration(answer.Wait) * time.Millisecond
	if j.cron == nil && wait > j.every+clockSlack {
		j.client.gateway.config.Logf("lockstep: job %q is not due for %v, which is more than a period: its schedule has "+
			"changed, or a clock was wrong. `lockstepctl lock forget` starts it anew", j.name, wait.Round(time.Second))
	}
	if err != nil || wait > 0 {
		began := time.Now()
		_ = lock.Release(ctx)
		return nil, wait - time.Since(began), err
	}
	if answer.Skipped > 0 {
		j.client.gateway.config.Logf("lockstep: job %q skips %d periods that are too old for CatchUp", j.name, answer.Skipped)
	}
	return &Run{Hold: lock.Hold, Start: time.UnixMilli(answer.Start).UTC(), Length: answer.Length, Skipped: answer.Skipped}, 0, nil
}

// Complete records that the period is done, and releases the job's lock. After an error the period may be run again.
// It works with a context that is already cancelled, as after a signal.
func (r *Run) Complete(ctx context.Context) error {
	if r.isCompleted.Load() {
		return nil
	}
	// Once the period is recorded, a failed release costs only time.
	defer func() { _ = r.Release(ctx) }()
	if err := r.Err(); err != nil {
		return err
	}
	cleanup, cancel := withGrace(ctx, r.session.gateway.config.RequestTimeout/2)
	defer cancel()
	err := r.call(cleanup, "CompleteRun", map[string]any{"startMs": r.Start.UnixMilli()}, nil)
	r.isCompleted.Store(err == nil)
	return orCancelled(ctx, err)
}

func (r *Run) perform(ctx context.Context, work func(context.Context, *Run) error) error {
	defer func() { _ = r.Release(ctx) }()
	held, cancel := r.Context(ctx)
	defer cancel()
	if err := work(held, r); err != nil {
		return err
	}
	return r.Complete(ctx)
}
