package lockstep

import (
	"context"
	"errors"
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

// How long a wait for a lock stays in its pipe alone. Most end sooner, and the others need a call that can follow the client
// to another node.
const pipedWait = 500 * time.Millisecond

// pipedCall sends a call through a pipe of a Transport.
type pipedCall func(context.Context, transport.Link, *transport.Piped) error

// pipe makes the first attempt at a call. It never retries: after an error that is not final, the caller goes on with
// repeat. isInDoubt says that the attempt may have taken effect, or still may.
func (g *gateway) pipe(ctx context.Context, from *node, patience time.Duration, waits bool, send pipedCall) (isInDoubt bool, err error) {
	token, err := g.config.token()
	if err != nil {
		return false, err
	} else if ctx.Err() != nil {
		return false, ctx.Err()
	}
	if waits {
		patience = pipedWait
	}
	overdue := time.NewTimer(patience)
	defer overdue.Stop()
	attempt := &transport.Piped{Token: token, Overdue: overdue.C}
	if err = linkError(send(ctx, g.links[from.index], attempt)); err == nil {
		g.succeeded()
		return false, nil
	}
	if errors.Is(err, transport.ErrOverdue) && !waits {
		g.suspect(from.index, patience)
		g.leave(from)
	}
	return attempt.IsSent && mayHaveActed(err), err
}

// operate makes a piped attempt at a pending operation.
func (s *Session) operate(ctx context.Context, link transport.Link, attempt *transport.Piped, call *transport.LockCall) ([]grant, error) {
	call.Session, call.Secret, call.Traceparent = uint64(s.ref.ID), s.ref.Secret, s.gateway.config.Tracer.Traceparent(ctx)
	call.AckedBelow, call.Acked = s.serials.acknowledged()
	return link.Operate(ctx, attempt, call)
}
