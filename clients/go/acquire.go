package lockstep

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

const (
	modeShared    = "LOCK_MODE_SHARED"
	modeExclusive = "LOCK_MODE_EXCLUSIVE"
	modeSemaphore = "LOCK_MODE_SEMAPHORE"
	modeBarrier   = "LOCK_MODE_BARRIER"
	modeLead      = "LOCK_MODE_LEAD"
)

// LockSpec is one of several locks that are taken together.
type LockSpec struct {
	Name string
	// Shared lets other readers in.
	Shared bool
}

// A transport knows these too.
type (
	spec  = transport.Spec
	grant = transport.Grant
)

// Lock takes a lock exclusively. ctx limits only the wait. After an error nothing is held: a wait that was given up is
// withdrawn in the background.
func (s *Session) Lock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return first(s.LockAll(ctx, []LockSpec{{Name: name}}, options...))
}

// RLock takes a lock shared, which excludes only exclusive holders. Otherwise it is like Lock.
func (s *Session) RLock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return first(s.LockAll(ctx, []LockSpec{{Name: name, Shared: true}}, options...))
}

// LockAll takes up to 64 locks, all or nothing, and returns them in order. Two such requests never deadlock.
func (s *Session) LockAll(ctx context.Context, locks []LockSpec, options ...Option) ([]*Lock, error) {
	return s.lockAll(ctx, locks, collect(options))
}

func (s *Session) lockAll(ctx context.Context, locks []LockSpec, o options) ([]*Lock, error) {
	specs := make([]spec, len(locks))
	for at, lock := range locks {
		specs[at] = spec{Name: lock.Name, Mode: modeExclusive}
		if lock.Shared {
			specs[at].Mode = modeShared
		}
	}
	holds, err := s.take(ctx, specs, nil, o)
	if err != nil {
		return nil, err
	}
	held := make([]*Lock, len(holds))
	for at, hold := range holds {
		held[at] = &Lock{Hold: hold, shared: locks[at].Shared}
	}
	return held, nil
}

// Semaphore takes permits of a semaphore. All its users must name the same size, unless it was resized.
func (s *Session) Semaphore(ctx context.Context, name string, size, permits int, options ...Option) (*Hold, error) {
	return s.semaphore(ctx, name, size, permits, collect(options))
}

func (s *Session) semaphore(ctx context.Context, name string, size, permits int, o options) (*Hold, error) {
	if permits < 1 || size < permits || size > math.MaxInt32 {
		return nil, fmt.Errorf("lockstep: cannot take %d of %d permits: ask for 1 to the semaphore's size", permits, size)
	}
	wanted := spec{Name: name, Mode: modeSemaphore, Permits: permits, Size: size}
	return first(s.take(ctx, []spec{wanted}, nil, o))
}

// Barrier waits until so many parties have arrived, and returns a number that all who pass together share.
func (s *Session) Barrier(ctx context.Context, name string, parties int, options ...Option) (uint64, error) {
	grant, err := first(s.acquire(ctx, []spec{{Name: name, Mode: modeBarrier, Size: parties}}, nil, collect(options)))
	return grant.Token, err
}

// Campaign waits to lead an election, and publishes a value from that moment, such as an address: at most 4,096 bytes.
func (s *Session) Campaign(ctx context.Context, election string, value []byte, options ...Option) (*Leadership, error) {
	hold, err := first(s.take(ctx, []spec{{Name: election, Mode: modeLead}}, value, collect(options)))
	if err != nil {
		return nil, err
	}
	return &Leadership{hold}, nil
}

// take acquires holds, and sets their MaxHold.
func (s *Session) take(ctx context.Context, specs []spec, value []byte, o options) ([]*Hold, error) {
	if o.maxHold != nil {
		if err := checkSpan("MaxHold", *o.maxHold); err != nil {
			return nil, err
		}
	}
	grants, err := s.acquire(ctx, specs, value, o)
	holds := make([]*Hold, len(grants))
	for at, grant := range grants {
		holds[at] = s.newHold(grant)
		if err == nil && o.maxHold != nil {
			err = holds[at].limit(ctx, *o.maxHold)
		}
	}
	if err != nil {
		releaseAll(ctx, holds)
		return nil, err
	}
	return holds, nil
}

// releaseAll gives back what a request that failed was granted. Release logs its own failures.
func releaseAll[H interface{ Release(context.Context) error }](ctx context.Context, holds []H) {
	var releases sync.WaitGroup
	for _, hold := range holds {
		releases.Add(1)
		go func(hold H) { defer releases.Done(); _ = hold.Release(ctx) }(hold)
	}
	releases.Wait()
}

// acquisition is one request for locks.
type acquisition struct {
	session *Session
	specs   []spec
	names   []string
	value   []byte
}

func (s *Session) acquire(ctx context.Context, specs []spec, value []byte, o options) (grants []grant, err error) {
	a := acquisition{session: s, specs: specs, names: make([]string, len(specs)), value: value}
	for at, spec := range specs {
		a.names[at] = spec.Name
	}
	if err := checkText(append([]string{o.owner}, a.names...)...); err != nil {
		return nil, err
	}
	limited, cancel := o.limit(ctx, s.gateway.config.RequestTimeout)
	defer cancel()
	usual := s.admission.common
	if o.isNested {
		usual = s.admission.nested
	}
	select {
	case usual <- struct{}{}:
		grants, err = a.send(limited, usual, o)
	default:
		grants, err = a.sendPastCrowd(limited, usual, o)
	}
	return grants, orCancelled(ctx, err)
}

// sendPastCrowd acquires while the usual places are taken, perhaps by waits that will last for hours.
func (a acquisition) sendPastCrowd(ctx context.Context, usual places, o options) ([]grant, error) {
	admission, began := a.session.admission, time.Now()
	if !o.mayWait() {
		return a.try(ctx, o)
	}
	// The parties of a barrier have to wait side by side.
	turn := make(places, 1)
	if !slices.ContainsFunc(a.specs, func(one spec) bool { return one.Mode == modeBarrier }) {
		if grants, err := a.try(ctx, o); !errors.Is(err, ErrLocked) {
			return grants, err
		}
		var leave func()
		turn, leave = admission.join(strings.Join(a.names, "\x00"))
		defer leave()
	}
	waiting, cancel := o.after(time.Since(began)).limit(ctx, 0)
	defer cancel()
	defer context.AfterFunc(a.session.ctx, cancel)()
	taken, hasTurn := admission.enter(waiting, usual, turn)
	if hasTurn {
		defer func() { <-turn }()
	} else if taken == nil {
		// The cluster has the last word on a Timeout.
		return a.try(ctx, o)
	}
	return a.send(ctx, taken, o.after(time.Since(began)))
}

// try acquires without a wait.
func (a acquisition) try(ctx context.Context, o options) ([]grant, error) {
	s := a.session
	NoWait()(&o)
	if ctx.Err() == nil {
		select {
		case s.admission.tries <- struct{}{}:
			return a.send(ctx, s.admission.tries, o)
		case <-ctx.Done():
		case <-s.ctx.Done():
			return nil, s.Err()
		}
	}
	return nil, fmt.Errorf("%w: the session has over %d other requests", ErrUnreachable, maxAcquisitions)
}

// send asks the cluster. The caller has taken one of these places, which is freed once nothing is left to undo.
func (a acquisition) send(ctx context.Context, taken places, o options) ([]grant, error) {
	s, specs, value := a.session, a.specs, a.value
	serial := s.serials.begin()
	finish := func() { s.serials.finish(serial); <-taken }
	attempts := 0
	var answer struct{ Grants []grant }
	err := s.repeat(ctx, call{
		method: lockService + "Acquire",
		piped: func(ctx context.Context, link transport.Link, attempt *transport.Piped) (err error) {
			acquire := &transport.Acquire{Locks: specs, Owner: o.owner, Timeout: o.timeout, Value: value}
			answer.Grants, err = s.operate(ctx, link, attempt, &transport.LockCall{Serial: serial, Acquire: acquire})
			if attempt.IsSent {
				attempts++
			}
			return err
		},
		request: func() any {
			attempts++
			return s.numbered(serial, map[string]any{"locks": specs, "owner": o.owner, "wait": o.wait(), "value": value})()
		},
		answer:     &answer,
		waits:      o.mayWait(),
		isNumbered: true,
	})
	if err == nil && len(answer.Grants) != len(specs) {
		err = fmt.Errorf("lockstep: the node granted %d of %d locks", len(answer.Grants), len(specs))
	}
	// After a refusal such as PERMISSION_DENIED an earlier attempt may still wait, and would be granted to nobody.
	var refusal *Error
	if err == nil || attempts == 0 || attempts == 1 && errors.As(err, &refusal) && !refusal.transient() {
		finish()
	} else {
		go func() { defer finish(); s.abandon(serial, a.names) }()
	}
	if err != nil {
		return nil, err
	}
	return answer.Grants, nil
}

// abandon undoes an acquisition, however far it has come.
func (s *Session) abandon(serial uint64, names []string) {
	request := fixed(struct {
		sessionRef
		Serial uint64   `json:"serial,string"`
		Names  []string `json:"names"`
	}{s.ref, serial, names})
	// A refusal says that the names or the right are wrong, as they were for the acquisition; or the session is over.
	_ = s.repeat(s.ctx, call{method: lockService + "Abandon", request: request, persists: true})
}

// orCancelled returns the context's error if that is why there was no answer.
func orCancelled(ctx context.Context, err error) error {
	if ctx.Err() != nil && (isOutage(err) || reasonOf(err) == "UNAUTHENTICATED") {
		return ctx.Err()
	}
	return err
}

func first[T any](all []T, err error) (T, error) {
	if err != nil {
		var none T
		return none, err
	}
	return all[0], nil
}
