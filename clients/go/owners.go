package lockstep

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"time"
)

// How long a request without a limit waits for a lock of its own goroutine: longer than most work that a lock is handed
// on with, and short enough that a program which waits for itself does not seem to hang.
const defaultSelfWait = 30 * time.Second

// owners gives the locks that one goroutine holds at a time the same owner, so that the cluster finds its deadlocks.
//
// Mutual exclusion does not rest on this: a lock may have been handed to another goroutine, so such an owner never
// takes an exclusive lock again: it waits for the release like any other caller, and only then calls it a deadlock.
type owners struct {
	selfWait time.Duration

	mu sync.Mutex
	// byGoroutine has an entry only while the goroutine holds something.
	byGoroutine map[string]*owner
}

type owner struct {
	name string
	// locks has several under one name only if they are shared.
	locks map[string][]*Lock
}

// goroutineID reads the first line of a stack trace, "goroutine 17 [running]:". The runtime never reuses the number.
// A value in the context would not do: nested calls often get the same context, and concurrent goroutines share one.
func goroutineID() string {
	var trace [32]byte
	id, _, _ := strings.Cut(strings.TrimPrefix(string(trace[:runtime.Stack(trace[:], false)]), "goroutine "), " ")
	return id
}

func newOwnerName(goroutine string) string {
	return fmt.Sprintf("goroutine-%s-%x", goroutine, rand.Int64())
}

func (s *Session) lockAsGoroutine(ctx context.Context, specs []LockSpec, o options) ([]*Lock, error) {
	goroutine := goroutineID()
	var own []*Lock
	o.owner, own = s.owners.choose(goroutine, specs, o)
	o.isNested = s.owners.holdsAny(goroutine)
	locks, err := s.lockBehind(ctx, own, specs, o)
	if err != nil {
		if !errors.Is(err, ErrLocked) && !errors.Is(err, ErrDeadlock) {
			s.owners.rename(goroutine)
		}
		return nil, err
	}
	// An upgrade by another goroutine can overtake a request that takes a shared lock again.
	if name, found := s.owners.findExclusive(goroutine, specs); found {
		releaseAll(ctx, locks)
		return nil, selfDeadlock(name)
	}
	s.owners.add(goroutine, o.owner, locks)
	return locks, nil
}

// lockBehind waits for locks. It is a deadlock if the time is up and one of the goroutine's own is still in the way.
func (s *Session) lockBehind(ctx context.Context, own []*Lock, specs []LockSpec, o options) ([]*Lock, error) {
	if len(own) == 0 {
		return s.lockAll(ctx, specs, o)
	}
	waiting, giveUp := context.WithCancel(ctx)
	defer giveUp()
	if o.timeout == nil {
		defer time.AfterFunc(s.owners.selfWait, func() {
			if unreleased(own) != nil {
				giveUp()
			}
		}).Stop()
	}
	locks, err := s.lockAll(waiting, specs, o)
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		return nil, selfDeadlock(own[0].name)
	}
	// A lock that ends by its MaxHold lets the request in, although nobody has released it.
	isOver := err == nil || errors.Is(err, ErrLocked) || errors.Is(err, context.DeadlineExceeded)
	if lock := unreleased(own); isOver && lock != nil {
		releaseAll(ctx, locks)
		return nil, selfDeadlock(lock.name)
	}
	return locks, err
}

func unreleased(locks []*Lock) *Lock {
	for _, lock := range locks {
		lock.mu.Lock()
		released := lock.released
		lock.mu.Unlock()
		if !released {
			return lock
		}
	}
	return nil
}

func selfDeadlock(name string) error {
	return &Error{Code: "aborted", Reason: "DEADLOCK", Message: fmt.Sprintf(
		`this goroutine already holds %q: release it first, or pass Owner("") if another one will`, name)}
}

// choose returns the owner of a request, and the goroutine's locks that the request has to wait for.
func (all *owners) choose(goroutine string, specs []LockSpec, o options) (name string, conflicts []*Lock) {
	all.mu.Lock()
	defer all.mu.Unlock()
	own := all.byGoroutine[goroutine]
	if own == nil {
		return newOwnerName(goroutine), nil
	}
	name = own.name
	for _, spec := range specs {
		for _, lock := range own.locks[spec.Name] {
			isHeld, canShare := lock.Err() == nil, spec.Shared && lock.Shared()
			if isHeld && !canShare && o.mayWait() && !o.waitsForOwn {
				conflicts = append(conflicts, lock)
			}
			// A reader keeps its owner where it can, or it would queue behind a writer that waits for it.
			if !isHeld || !canShare || o.maxHold != nil || lock.maxHold != 0 {
				name = newOwnerName(goroutine)
			}
		}
	}
	return name, conflicts
}

// findExclusive returns one of the names that the goroutine holds exclusively, or is upgrading.
func (all *owners) findExclusive(goroutine string, specs []LockSpec) (string, bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if own := all.byGoroutine[goroutine]; own != nil {
		for _, spec := range specs {
			for _, lock := range own.locks[spec.Name] {
				if lock.Err() == nil && (lock.isUpgrading.Load() || !lock.Shared()) {
					return spec.Name, true
				}
			}
		}
	}
	return "", false
}

func (all *owners) add(goroutine, name string, locks []*Lock) {
	all.mu.Lock()
	defer all.mu.Unlock()
	own := all.byGoroutine[goroutine]
	if own == nil {
		own = &owner{name: name, locks: map[string][]*Lock{}}
		all.byGoroutine[goroutine] = own
	}
	for _, lock := range locks {
		own.locks[lock.name] = append(own.locks[lock.name], lock)
		lock.goroutine = goroutine
	}
}

// remove forgets a hold that has ended. isConfirmed says that the cluster has forgotten it too.
func (all *owners) remove(hold *Hold, isConfirmed bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	goroutine := hold.goroutine
	if goroutine == "" {
		return
	}
	hold.goroutine = ""
	own := all.byGoroutine[goroutine]
	var others []*Lock
	for _, lock := range own.locks[hold.name] {
		if lock.Hold != hold {
			others = append(others, lock)
		}
	}
	if own.locks[hold.name] = others; others == nil {
		delete(own.locks, hold.name)
	}
	if len(own.locks) == 0 {
		delete(all.byGoroutine, goroutine)
	} else if !isConfirmed {
		own.name = newOwnerName(goroutine)
	}
}

// rename keeps a wait or a hold that is still being undone from counting as the goroutine's.
func (all *owners) rename(goroutine string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if own := all.byGoroutine[goroutine]; own != nil {
		own.name = newOwnerName(goroutine)
	}
}

func (all *owners) holdsAny(goroutine string) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.byGoroutine[goroutine] != nil
}
