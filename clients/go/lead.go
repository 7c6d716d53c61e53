package lockstep

import (
	"context"
	"errors"
)

// Lead runs work whenever this process leads an election, and campaigns again, in a new session, when the lead is lost.
// It waits for a cluster that does not answer, and says so through Config.Logf.
//
// The context of work is cancelled before anybody else can lead; work must then stop. If work returns while it still
// leads, Lead resigns and returns its result. Otherwise it returns when ctx ends, or when the cluster refuses.
func (c *Client) Lead(
	ctx context.Context, election string, value []byte, options SessionOptions,
	work func(context.Context, *Leadership) error,
) error {
	for failures := 1; ; failures++ {
		again, err := c.leadOnce(ctx, election, value, options, work)
		if !again {
			return err
		}
		if !sleep(ctx, backoff(failures)) {
			return ctx.Err()
		}
	}
}

func (c *Client) leadOnce(
	ctx context.Context, election string, value []byte, options SessionOptions,
	work func(context.Context, *Leadership) error,
) (again bool, err error) {
	session, err := c.NewSession(ctx, options)
	if err != nil {
		return isOutage(err), err
	}
	// So that the next leader need not wait for the TTL. If it fails, the TTL does it.
	defer func() { _ = session.Close(ctx) }()
	leadership, err := session.Campaign(ctx, election, value)
	if err != nil {
		return errors.Is(err, ErrSessionLost), err
	}
	leading, cancel := leadership.Context(ctx)
	defer cancel()
	err = work(leading, leadership)
	again = session.Err() != nil
	if again && err != nil && !errors.Is(err, context.Canceled) {
		c.gateway.config.Logf("lockstep: the work of %q failed after its lead was lost: %v", election, err)
	}
	return again, err
}
