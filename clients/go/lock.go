package lockstep

import (
	"context"
	"errors"
	"sync/atomic"
)

// Lock is a lock that is held, shared or exclusively.
type Lock struct {
	*Hold
	// shared is guarded by the hold's mutex.
	shared      bool
	isUpgrading atomic.Bool
}

// Shared reports whether others may hold the lock too.
func (l *Lock) Shared() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.shared
}

// Upgrade makes a shared lock exclusive, under a new token. It stays shared until the other readers have left; a second
// reader that tries this gets ErrDeadlock at once. Of the options, NoWait and Timeout apply.
//
// If ctx ends, the wait is cancelled in the background. The grant may come first: Shared and Token then show it.
func (l *Lock) Upgrade(ctx context.Context, options ...Option) error {
	o, s := collect(options), l.session
	return l.use(ctx, o, func(wanted context.Context) error {
		l.isUpgrading.Store(true)
		defer l.isUpgrading.Store(false)
		serial := s.serials.begin()
		defer s.serials.finish(serial)
		// s.repeat ends with the session.
		pending, answered := context.WithCancel(context.WithoutCancel(ctx))
		defer answered()
		go l.cancelUpgrade(pending, wanted.Done(), serial)
		operation := l.ref()
		operation.Wait = o.wait()
		var answer struct{ Grant grant }
		err := s.repeat(pending, call{
			method:     lockService + "Upgrade",
			request:    s.numbered(serial, operation),
			answer:     &answer,
			waits:      o.mayWait(),
			persists:   true,
			isNumbered: true,
		})
		if err == nil {
			l.convert(answer.Grant.Token, false)
		} else if reasonOf(err) == "CANCELLED" && l.Err() != nil {
			return l.Err()
		} else if reasonOf(err) == "CANCELLED" {
			return ErrUnreachable
		}
		return err
	})
}

// Downgrade makes an exclusive lock shared, without a gap for a writer. Stop writing before the call: after an error it
// may still take effect.
func (l *Lock) Downgrade(ctx context.Context) error {
	return l.use(ctx, noWait(), func(context.Context) error {
		// Readers may be let in before the answer comes.
		wasShared := l.Shared()
		l.convert(l.Token(), true)
		var answer grant
		err := l.send(ctx, "Downgrade", l.ref(), &answer)
		if err == nil {
			l.convert(answer.Token, true)
		} else if reasonOf(err) != "" && !errors.Is(err, ErrUnknownOutcome) {
			l.convert(l.Token(), wasShared)
		}
		return err
	})
}

func (l *Lock) convert(token uint64, shared bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.token, l.shared = token, shared
}

// cancelUpgrade ends the wait of an upgrade once it is given up or the lock is released. It asks until the upgrade is
// answered, because a cancellation can overtake its operation. Abandon would release a lock that was just upgraded.
func (l *Lock) cancelUpgrade(pending context.Context, givenUp <-chan struct{}, serial uint64) {
	select {
	case <-pending.Done():
	case <-givenUp:
	case <-l.ctx.Done():
	}
	request := fixed(struct {
		sessionRef
		Serial uint64 `json:"serial,string"`
		Name   string `json:"name"`
	}{l.session.ref, serial, l.name})
	for times := 1; pending.Err() == nil; times++ {
		// Only the answer to the upgrade tells whether it has ended.
		_ = l.session.repeat(pending, call{method: lockService + "Cancel", request: request, persists: true})
		sleep(pending, backoff(times))
	}
}
