package lockstep

import (
	"context"
	"sync"
	"time"
)

// background owns the goroutines of a client's producers and consumers, so that none outlives the client.
type background struct {
	// closing ends when tasks are to finish, and aborted when their time for that is up.
	closing, aborted    context.Context
	beginClosing, abort context.CancelCauseFunc

	mu      sync.Mutex
	running sync.WaitGroup
}

func newBackground() *background {
	b := &background{}
	b.closing, b.beginClosing = context.WithCancelCause(context.Background())
	b.aborted, b.abort = context.WithCancelCause(context.Background())
	return b
}

// err returns nil until the client is closed.
func (b *background) err() error {
	return context.Cause(b.closing)
}

// start runs a task, unless the client is closed.
func (b *background) start(task func()) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.err(); err != nil {
		return err
	}
	b.running.Go(task)
	return nil
}

// close returns when all tasks have ended. They are aborted after grace.
func (b *background) close(grace time.Duration) {
	b.mu.Lock()
	b.beginClosing(errClientClosed)
	b.mu.Unlock()
	timer := time.AfterFunc(grace, func() { b.abort(errClientClosed) })
	defer timer.Stop()
	b.running.Wait()
}
