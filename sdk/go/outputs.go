package courant

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"example.com/courant/internal/wire"
)

// A handler that has waited this long for the broker is not to blame for a timeout.
const stalledAfter = 500 * time.Millisecond

// postpone delays a job that the broker has kept from finishing, without a failed attempt.
var postpone = wire.Verdict{Action: wire.Snooze, MS: 5000}

func hasNumber(err error, numbers ...int) bool {
	// Unlike errors.As, errors.Is does not stop at the first *Error of a joined error.
	return err != nil && slices.ContainsFunc(numbers, func(number int) bool {
		return errors.Is(err, &Error{Number: number})
	})
}

// isAlarm reports whether the broker is low on memory or disk space, or has too much to write.
func isAlarm(err error) bool { return hasNumber(err, 604, 613, 703) }

// isFull reports whether a queue or namespace is full.
func isFull(err error) bool { return hasNumber(err, 403, 608, 612) }

// isTrouble reports whether err is a temporary error of the broker, which is not a job's fault.
// The numbers are those of a broker that is overloaded, is stopping or is changing its leader.
func isTrouble(err error) bool {
	return isAlarm(err) || isFull(err) || isLost(err) || errors.As(err, new(stalledError)) ||
		hasNumber(err, 614, 700, 701, 704, 705, 709, 710)
}

// A stalledError is a timeout or a full publisher for which the broker is to blame.
type stalledError struct{ error }

func (e stalledError) Unwrap() error { return e.error }

// waitError returns the error of a context that has ended a wait for the broker.
func waitError(ctx context.Context, start time.Time) error {
	return stallError(ctx, time.Since(start) >= stalledAfter)
}

// stallError returns the error of a context, and blames a timeout on the broker if it has stalled.
func stallError(ctx context.Context, hasStalled bool) error {
	if hasStalled && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return stalledError{ctx.Err()}
	}
	return ctx.Err()
}

// outputsKey is the context key of a handler's *outputs.
type outputsKey struct{}

// outputs keeps a job from being acked before the broker has its handler's buffered messages.
type outputs struct {
	// worker and queue are those of the job. They are set before the handler starts.
	worker  *endpoint
	queue   string
	mu      sync.Mutex
	pending int
	// idle is closed when pending returns to 0.
	idle    chan struct{}
	failure error
	// since is when the latest message had its outcome, or when pending rose from 0.
	since time.Time
	// returned means that later messages do not belong to the job.
	returned bool
}

// jobQueue returns the queue of the job whose handler is running with ctx, if there is one
// on the client's broker and namespace.
func (c *Client) jobQueue(ctx context.Context) string {
	o, ok := ctx.Value(outputsKey{}).(*outputs)
	if !ok || o.worker == nil || !c.settings.sharesQueuesWith(o.worker) {
		return ""
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.returned {
		return ""
	}
	return o.queue
}

// sharesQueuesWith reports whether both have the same namespace and an address in common.
func (e *endpoint) sharesQueuesWith(other *endpoint) bool {
	isShared := func(address string) bool { return slices.Contains(other.addresses, address) }
	return cmp.Or(e.namespace, "/") == cmp.Or(other.namespace, "/") &&
		slices.ContainsFunc(e.addresses, isShared)
}

// named returns the queue of a job, unless there is no connection or its broker is too old.
func (c *conn) named(jobQueue string) string {
	if jobQueue == "" || c == nil || !slices.Contains(c.features, "output") {
		return ""
	}
	return jobQueue
}

// beginOutput counts a message until end is called. It returns nil outside a handler.
func beginOutput(ctx context.Context) *outputs {
	o, ok := ctx.Value(outputsKey{}).(*outputs)
	if !ok {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.returned {
		return nil
	}
	if o.pending++; o.pending == 1 {
		o.idle, o.since = make(chan struct{}), time.Now()
	}
	return o
}

func (o *outputs) end(failure error) {
	if o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	// A permanent error does not keep a job from being rejected, but a temporary one must.
	if o.failure == nil || isTrouble(failure) && !isTrouble(o.failure) {
		o.failure = failure
	}
	o.since = time.Now()
	if o.pending--; o.pending == 0 {
		close(o.idle)
	}
}

// close makes the goroutines that outlive the handler ordinary producers.
func (o *outputs) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.returned = true
}

// conclude waits for the messages if the handler's result removes its job from the queue. It
// returns the error that decides the job's outcome.
func (o *outputs) conclude(ctx context.Context, result error) error {
	if result != nil && !errors.As(result, new(*RejectError)) {
		return result
	}
	err := o.wait(ctx, true)
	if result == nil || isTrouble(err) || err != nil && errors.Is(err, ctx.Err()) {
		return err
	}
	return result
}

// wait returns the failure, if any, once all messages have their outcomes.
func (o *outputs) wait(ctx context.Context, hasReturned bool) error {
	o.mu.Lock()
	o.returned = o.returned || hasReturned
	pending, idle, failure := o.pending, o.idle, o.failure
	o.mu.Unlock()
	if pending == 0 {
		return failure
	}
	select {
	case <-idle:
		return o.wait(ctx, hasReturned)
	case <-ctx.Done():
		o.mu.Lock()
		defer o.mu.Unlock()
		return waitError(ctx, o.since)
	}
}
