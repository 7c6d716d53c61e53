package lockstepgrpc

import (
	"context"
	"errors"
	"sync"
	"time"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
)

// held is what locks, permits and leads have in common.
type held interface {
	Name() string
	Token() uint64
	Err() error
	Renew(context.Context) error
	Release(context.Context) error
}

func (r *run) performOnLocks(ctx context.Context, s step, on any) (any, error) {
	name, options := r.scope+s.Name, []lockstep.Option{lockstep.Owner(s.Owner)}
	if s.Wait != nil {
		options = append(options, lockstep.Timeout(time.Duration(*s.Wait)*time.Millisecond))
	}
	if s.MaxHold != 0 {
		options = append(options, lockstep.MaxHold(time.Duration(s.MaxHold)*time.Millisecond))
	}
	if s.CatchUp != nil {
		options = append(options, lockstep.CatchUp(*s.CatchUp))
	}
	switch s.Do {
	case "session":
		return r.client.NewSession(ctx, lockstep.SessionOptions{TTL: time.Duration(s.TTL) * time.Millisecond, Priority: s.Priority})
	case "lock":
		if s.Shared {
			return on.(*lockstep.Session).RLock(ctx, name, options...)
		}
		return on.(*lockstep.Session).Lock(ctx, name, options...)
	case "lock_many":
		return nil, r.lockMany(ctx, on.(*lockstep.Session), s.Names, options)
	case "semaphore":
		return on.(*lockstep.Session).Semaphore(ctx, name, s.Size, s.Permits, options...)
	case "barrier":
		_, err := on.(*lockstep.Session).Barrier(ctx, name, s.Size)
		return nil, err
	case "lead":
		return on.(*lockstep.Session).Campaign(ctx, name, []byte(s.Value))
	case "proclaim":
		return nil, on.(*lockstep.Leadership).Proclaim(ctx, []byte(s.Value))
	case "upgrade":
		return nil, on.(*lockstep.Lock).Upgrade(ctx, options...)
	case "downgrade":
		return nil, on.(*lockstep.Lock).Downgrade(ctx)
	case "renew":
		return nil, on.(held).Renew(ctx)
	case "release":
		return nil, on.(held).Release(ctx)
	case "is_held":
		return on.(interface{ Err() error }).Err() == nil, nil
	case "validate":
		return r.client.Validate(ctx, on.(held).Name(), on.(held).Token())
	case "tokens_grow":
		return r.tokensGrow(s.Names), nil
	case "get_lock":
		info, err := r.client.GetLock(ctx, name)
		return map[string]int{"holders": len(info.Holders), "waiters": len(info.Waiters)}, err
	case "watch":
		return pull(r.t, r.client.Watch(ctx, name)), nil
	case "next_change":
		change, err := on.(func() (lockstep.LockChange, error))()
		return change.Kind, err
	case "observe":
		return r.client.Observe(name), nil
	case "next_leader":
		leader, err := on.(*lockstep.Observer).Next(ctx)
		if leader == nil {
			return nil, err
		}
		return string(leader.Value), err
	}
	return r.performWithoutSession(ctx, s, on, options)
}

func (r *run) performWithoutSession(ctx context.Context, s step, on any, options []lockstep.Option) (any, error) {
	name, every := r.scope+s.Name, time.Duration(s.Every)*time.Millisecond
	switch s.Do {
	case "client_lock":
		return r.client.Lock(ctx, name, options...)
	case "end_session_of":
		// Behind the session's back, as an administrator would.
		info := must(r.client.GetLock(ctx, on.(held).Name()))
		return nil, endSession(r.cluster, info.Holders[0].Session)
	case "opposite_order":
		return r.oppositeOrder(ctx, r.scope+s.Names[0], r.scope+s.Names[1], every)
	case "resize":
		return nil, r.client.ResizeSemaphore(ctx, name, s.Size)
	case "due":
		run, err := r.job(s, options).Due(ctx)
		return described{run, run != nil}, err
	case "next_run":
		return r.job(s, options).Next(ctx)
	case "complete":
		return nil, on.(*lockstep.Run).Complete(ctx)
	case "periods_apart":
		early, _ := r.made.Load(s.Names[0])
		late, _ := r.made.Load(s.Names[1])
		return float64(late.(*lockstep.Run).Start.Sub(early.(*lockstep.Run).Start)) / float64(every), nil
	}
	return nil, errNoSuchOperation
}

func (r *run) job(s step, options []lockstep.Option) *lockstep.Job {
	if s.StartWithNext {
		options = append(options, lockstep.StartWithNext())
	}
	if s.Cron != "" {
		return r.client.CronJob(r.scope+s.Name, s.Cron, append(options, lockstep.TimeZone(s.TimeZone))...)
	}
	return r.client.Job(r.scope+s.Name, inMillis(s.Every), options...)
}

func (r *run) oppositeOrder(ctx context.Context, a, b string, every time.Duration) (victims int, err error) {
	var bothHold sync.WaitGroup
	bothHold.Add(2)
	nest := func(first, second string) <-chan error {
		return inBackground(func() error {
			if every > 0 {
				defer must(r.client.Job(first, every).Next(ctx)).Release(ctx)
			} else {
				defer must(r.client.Lock(ctx, first)).Release(ctx)
			}
			bothHold.Done()
			bothHold.Wait()
			inner, err := r.client.Lock(ctx, second)
			if err != nil {
				return err
			}
			return inner.Release(ctx)
		})
	}
	for _, ended := range []<-chan error{nest(a, b), nest(b, a)} {
		if failure := <-ended; errors.Is(failure, lockstep.ErrDeadlock) {
			victims++
		} else if failure != nil {
			err = failure
		}
	}
	return victims, err
}

func (r *run) lockMany(ctx context.Context, session *lockstep.Session, names []string, options []lockstep.Option) error {
	var specs []lockstep.LockSpec
	for _, name := range names {
		specs = append(specs, lockstep.LockSpec{Name: r.scope + name})
	}
	locks, err := session.LockAll(ctx, specs, options...)
	for at, lock := range locks {
		r.made.Store(names[at], lock)
	}
	return err
}

func (r *run) tokensGrow(names []string) bool {
	var last uint64
	for _, name := range names {
		made, _ := r.made.Load(name)
		if made.(held).Token() <= last {
			return false
		}
		last = made.(held).Token()
	}
	return true
}
