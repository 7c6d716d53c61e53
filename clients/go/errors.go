package lockstep

import (
	"errors"
	"fmt"
	"net/http"
	"time"
)

// Test for these with errors.Is.
var (
	// ErrSessionLost says that the session is over: somebody else may have what it held.
	ErrSessionLost = errors.New("lockstep: the session is lost")
	// ErrNotHeld says that the hold was released or has outlasted its MaxHold, or that the cluster
	// does not know its token, such as that of a fenced write.
	ErrNotHeld = errors.New("lockstep: the lock is not held")
	// ErrLocked says that the lock was not free, with NoWait, or did not become free within the Timeout.
	ErrLocked = errors.New("lockstep: the lock is not free")
	// ErrDeadlock says that the wait was failed to break a deadlock: release what you hold, then start over.
	ErrDeadlock = errors.New("lockstep: deadlock")
	// ErrUnreachable says that no node answered within the request timeout, or that the cluster was full all that time.
	ErrUnreachable = errors.New("lockstep: no node answered in time")
	// ErrUnknownOutcome comes in addition to ErrUnreachable or a refusal, if an attempt may have taken effect all the same.
	// Without it, those say that nothing was done. The error of a context never says that.
	ErrUnknownOutcome = errors.New("lockstep: it may have taken effect")
	// ErrLeaseLost says that the lease of a message is over, or that it was settled before: it may be delivered again.
	ErrLeaseLost = errors.New("lockstep: the lease of the message is lost")
	// ErrConditionFailed says that the Condition of a write or a transaction did not hold, so nothing changed.
	ErrConditionFailed = errors.New("lockstep: the condition does not hold")
	// ErrClosed says that the client, the producer or the consumer was closed.
	ErrClosed = errors.New("closed")
)

const doubtNote = "; an attempt may have taken effect"

// doubtError is an error that is an ErrUnknownOutcome too.
type doubtError struct{ error }

func (e doubtError) Error() string        { return e.error.Error() + doubtNote }
func (e doubtError) Unwrap() error        { return e.error }
func (e doubtError) Is(target error) bool { return target == ErrUnknownOutcome }

// fullError is an ErrUnreachable after refusals for lack of memory or disk space.
type fullError struct{ message, reason string }

func (e fullError) Error() string {
	return fmt.Sprintf("lockstep: the cluster is full: %s (%s)", e.message, e.reason)
}
func (e fullError) Unwrap() error { return ErrUnreachable }

// inDoubt adds ErrUnknownOutcome to an error. A refusal stays an *Error, for callers that assert its type.
func inDoubt(err error) error {
	if errors.Is(err, ErrUnknownOutcome) {
		return err
	} else if refusal, ok := err.(*Error); ok {
		// The items of a batch share its refusal.
		doubtful := *refusal
		doubtful.isInDoubt = true
		return &doubtful
	}
	return doubtError{err}
}

// mayHaveActed reports whether a request that was sent may have been carried out, although it failed with err.
func mayHaveActed(err error) bool {
	switch reasonOf(err) {
	case "NO_ANSWER", "REAUTHENTICATE", "UNKNOWN_OUTCOME":
		return true
	case "":
		var refusal *Error
		return !errors.As(err, &refusal) || refusal.status >= http.StatusInternalServerError
	}
	return false
}

// Error is a refusal by the cluster.
type Error struct {
	// Code is the gRPC status code, such as "failed_precondition".
	Code string `json:"code"`
	// Reason is stable, and listed in docs/reference/errors.md. It is empty if a proxy has answered.
	Reason string `json:"reason"`
	// Message says what happened, and what to do.
	Message string `json:"message"`
	// Metadata has the facts that belong to the reason.
	Metadata map[string]string `json:"metadata"`

	status     int
	retryAfter time.Duration
	isInDoubt  bool
}

func (e *Error) Error() string {
	reason, note := e.Reason, ""
	if reason == "" && e.status == 0 {
		reason = e.Code
	} else if reason == "" {
		reason = fmt.Sprintf("HTTP %d", e.status)
	}
	if e.isInDoubt {
		note = doubtNote
	}
	return fmt.Sprintf("lockstep: %s (%s)%s", e.Message, reason, note)
}

// Is matches the reasons that this package has an error value for.
func (e *Error) Is(target error) bool {
	if target == ErrUnknownOutcome {
		return e.isInDoubt
	}
	switch e.Reason {
	case "SESSION_CLOSED", "SESSION_EXPIRED", "SESSION_NOT_FOUND":
		return target == ErrSessionLost
	case "STALE_TOKEN":
		return target == ErrNotHeld
	case "LOCK_UNAVAILABLE", "WAIT_TIMEOUT":
		return target == ErrLocked
	case "DEADLOCK", "UPGRADE_DEADLOCK":
		return target == ErrDeadlock
	case "LEASE_LOST":
		return target == ErrLeaseLost
	}
	return false
}

// transient reports whether the same request may succeed later.
func (e *Error) transient() bool {
	switch e.Reason {
	case "DISK_LOW", "LIMIT_EXCEEDED", "MEMORY_LOW", "NO_ANSWER", "OVERLOADED", "TOO_MANY_IN_FLIGHT", "UNKNOWN_OUTCOME":
		return true
	case "":
		return e.status == http.StatusRequestTimeout || e.status == http.StatusTooManyRequests ||
			e.status >= http.StatusInternalServerError && e.status != http.StatusNotImplemented
	}
	return e.Code == "unavailable"
}

// isFull reports whether the cluster lacks memory or disk space.
func (e *Error) isFull() bool {
	return e.Reason == "MEMORY_LOW" || e.Reason == "DISK_LOW"
}

// reasonOf returns the reason of a refusal, and "" for any other error.
func reasonOf(err error) string {
	if refusal, ok := errors.AsType[*Error](err); ok {
		return refusal.Reason
	}
	return ""
}

// isOutage reports whether a request ran out of time while the cluster was away or busy.
func isOutage(err error) bool {
	return errors.Is(err, ErrUnreachable) || reasonOf(err) == "LIMIT_EXCEEDED"
}
