package lockstep

import (
	"errors"
	"fmt"
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

// The names of gRPC's status codes, by number.
var codeNames = [...]string{
	"unknown", "canceled", "unknown", "invalid_argument", "deadline_exceeded", "not_found", "already_exists",
	"permission_denied", "resource_exhausted", "failed_precondition", "aborted", "out_of_range", "unimplemented",
	"internal", "unavailable", "data_loss", "unauthenticated",
}

// itemFailure says why one item of a batch was not done, in an answer that is no refusal as a whole.
type itemFailure = transport.Refusal

// errorOf returns nil for an item that has no failure.
func errorOf(f *itemFailure) error {
	if f == nil {
		return nil
	}
	refusal := &Error{Code: "unknown", Reason: f.Reason, Message: f.Message, Metadata: f.Metadata, retryAfter: f.RetryAfter}
	if f.Code < uint(len(codeNames)) {
		refusal.Code = codeNames[f.Code]
	}
	return refusal
}

// checkCount refuses an answer that does not have one result for each item.
func checkCount(results, items int) error {
	if results == items {
		return nil
	}
	return inDoubt(fmt.Errorf("lockstep: the node answered for %d items instead of %d", results, items))
}

// mayPass reports whether an item that failed with err may succeed later.
func mayPass(err error) bool {
	if refusal, ok := errors.AsType[*Error](err); ok {
		return refusal.transient() || refusal.retryAfter > 0
	}
	return errors.Is(err, ErrUnreachable)
}

// pauseAfter returns how long to wait before an item is sent again that has failed so many times, lastly with err.
func pauseAfter(failures int, err error) time.Duration {
	if refusal, ok := errors.AsType[*Error](err); ok {
		return max(backoff(failures), refusal.retryAfter)
	}
	return backoff(failures)
}

// avoid leaves a node that has failed an item in a way that another node may not: it may be cut off from the others.
func (g *gateway) avoid(from *node, failure error) {
	refusal, ok := errors.AsType[*Error](failure)
	if ok && (refusal.Code == "unavailable" || refusal.Reason == "UNKNOWN_OUTCOME" || refusal.Reason == "OVERLOADED") {
		g.leave(from)
	}
}

// fitting returns how many items from the front fit into one request. The first always does.
func fitting[T any](items []T, maxItems, maxBytes int, size func(T) int) int {
	bytes := 0
	for count, item := range items {
		if bytes += size(item); count == maxItems || count > 0 && bytes > maxBytes {
			return count
		}
	}
	return len(items)
}

// givenUp is the error of an item that has failed for now until the time was up, as exchange has it for a whole request.
func givenUp(last error) error {
	refusal, ok := errors.AsType[*Error](last)
	switch {
	case !ok || !refusal.transient() || refusal.Reason == "LIMIT_EXCEEDED":
		return last
	case refusal.isFull():
		return fullError{refusal.Message, refusal.Reason}
	}
	return fmt.Errorf("%w (%v)", ErrUnreachable, last)
}
