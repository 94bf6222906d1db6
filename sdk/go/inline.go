package courant

// This file lets couranttest drive a worker. Such a worker fetches one job at a time instead of
// subscribing, so it knows when no job is ready, and holds no job that it has not started.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"example.com/courant/internal/testhook"
	"example.com/courant/internal/wire"
)

const (
	// moveMax limits the wait for a dead letter, which stays in its queue if its destination is full.
	moveMax  = 5 * time.Second
	movePoll = 5 * time.Millisecond
)

var errNothingWaiting = &Error{402, "nothing-waiting", RetryLater, ""}

func init() {
	testhook.Admin = func(ctx context.Context, c any, op string, request object, result any) error {
		return c.(*Client).admin(ctx, op, request, result)
	}
	testhook.Decode = func(c any, payload []byte, contentType string, target any) error {
		return c.(*Client).settings.codecs.decode(payload, contentType, target)
	}
	testhook.Open = openInline
}

// anyHandler is a [Handler] of any type.
type anyHandler interface {
	worker(c *Client, from string, options []WorkOption) (*worker, error)
}

// An inlineWorker has one connection, which it does not restore.
type inlineWorker struct {
	*worker
	stopped chan struct{}
	// hasQueue means that the queue is known to exist.
	hasQueue bool
	// wasRejected means that the broker has rejected the verdict of the latest job.
	wasRejected atomic.Bool
}

func openInline(
	ctx context.Context, client any, from string, handler, options any,
) (testhook.Runner, error) {
	c := client.(*Client)
	w, err := handler.(anyHandler).worker(c, from, options.([]WorkOption))
	if err != nil {
		return nil, err
	}
	if (w.source.Type == wire.Queue) != (w.subscriber == "") {
		return nil, invalid("source %q: use queue:NAME without a Subscriber, or a topic or exchange "+
			"with one", from)
	}
	ctx, cancel := c.limit(ctx)
	defer cancel()
	inline := &inlineWorker{worker: w, stopped: make(chan struct{})}
	d := dialer{settings: c.settings, idle: w.lease, receive: inline.receive}
	conn, err := d.dial(ctx, nil)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	w.conn = conn
	w.mu.Unlock()
	go w.keepLeases(inline.stopped)
	go func() {
		<-conn.done
		w.releaseAll(ErrLeaseLost)
	}()
	return inline, nil
}

func (w *inlineWorker) receive(c *conn, frame byte, body []byte) error {
	if frame == wire.FrameRefused {
		w.wasRejected.Store(true)
	}
	return w.worker.receive(c, frame, body)
}

func (w *inlineWorker) Close() {
	close(w.stopped)
	w.mu.Lock()
	w.returnWaiting()
	w.mu.Unlock()
	w.conn.quit()
}

func (w *inlineWorker) Fetch(ctx context.Context) (bool, error) {
	ctx, cancel := w.client.limit(ctx)
	defer cancel()
	// With DeclareOnUse, GET would create a missing queue, even in the place of a subscriber's.
	if !w.hasQueue {
		if _, err := w.client.Queue(ctx, w.queue()); errors.Is(err, ErrNoSuchQueue) {
			return false, nil
		}
		w.hasQueue = true
	}
	_, err := w.conn.call(ctx, func(b []byte, req uint32) []byte {
		return wire.AppendGet(b, req, w.queue())
	})
	switch {
	case errors.Is(err, errNothingWaiting), errors.Is(err, ErrNoSuchQueue):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("cannot consume from %s: %w", w.from, err)
	}
	// GET uses the queue's visibility timeout, which can end before the first extension.
	w.extend()
	return true, nil
}

func (w *inlineWorker) Run(parent context.Context) (_ testhook.Ending, err error) {
	base := context.WithoutCancel(parent)
	ctx, cancel := context.WithCancelCause(base)
	defer cancel(nil)
	w.mu.Lock()
	l := w.next(0, cancel)
	w.mu.Unlock()
	if l == nil {
		return testhook.Ending{}, ErrLeaseLost
	}
	defer context.AfterFunc(parent, func() { w.releaseAll(ErrShutdown) })()
	defer time.AfterFunc(w.handlerTimeout, func() { w.timeOut(0) }).Stop()
	var cause error
	result, hasReturned := errGoexit, false
	defer func() {
		// The handler can end the goroutine, as t.Fatal does.
		if !hasReturned {
			w.finish(0, l, result, nil)
		}
		if problem := w.awaitVerdict(base, l, result != nil || cause != nil); err == nil {
			err = problem
		}
		if w.wasRejected.Swap(false) && err == nil {
			err = ErrLeaseLost
		}
	}()
	cause, result = w.runJob(ctx, 0, l)
	hasReturned = true
	return w.ending(l, result, cause)
}

// ending returns how a job has ended, or its failure.
func (w *inlineWorker) ending(l *lease, err, cause error) (testhook.Ending, error) {
	w.mu.Lock()
	e := testhook.Ending{Committed: l.acked}
	isVoid, inDoubt, isAbandoned := l.void, l.inDoubt, l.abandoned
	w.mu.Unlock()
	v := ack
	if err != nil {
		v = classify(int(l.Attempt), err, cause)
	}
	var undecodable undecodableError
	var snooze *SnoozeError
	switch panicked, hasPanicked := err.(*panicError); { //nolint:errorlint // It is never wrapped.
	case hasPanicked:
		return testhook.Ending{Panic: panicked.value, Stack: panicked.stack}, err
	case v.Flags&wire.Keep != 0 && errors.As(err, &undecodable):
		return e, fmt.Errorf("job %s of %s: %w", idOf(l.Handle), w.from, undecodable.error)
	case v.Action == wire.Nack, v.Action == wire.Snooze && !errors.As(err, &snooze):
		if cause != nil && !errors.Is(err, cause) {
			err = fmt.Errorf("%w: %w", cause, err)
		}
		return e, err
	case e.Committed:
	case isAbandoned:
		return e, ErrHandlerTimeout
	case isVoid, errors.Is(cause, ErrLeaseLost):
		return e, ErrLeaseLost
	case inDoubt:
		return e, fmt.Errorf("cannot commit job %s: %w", idOf(l.Handle), ErrOutcomeUnknown)
	case v.Action == wire.Reject:
		e.Rejected, e.Reason = true, v.Reason
	case v.Action == wire.Snooze:
		e.Snoozed, e.Delay = true, snooze.Delay
	}
	return e, nil
}

// awaitVerdict returns once the broker has applied a verdict, and has moved a dead letter.
func (w *inlineWorker) awaitVerdict(ctx context.Context, l *lease, mayBeDead bool) error {
	ctx, cancel := w.client.limit(ctx)
	defer cancel()
	// A verdict has no reply. The broker rejects this extension after it has applied the verdict.
	_, err := w.conn.call(ctx, func(b []byte, req uint32) []byte {
		return wire.AppendSettle(b, req, wire.Verdict{Action: wire.Extend}, l.Handle)
	})
	if err != nil && !errors.Is(err, errNotOpen) {
		return fmt.Errorf("cannot acknowledge job %s of %s: %w", idOf(l.Handle), w.from, err)
	}
	isLeaving := func(c JobCopy) bool { return c.State == JobLeaving }
	for start := time.Now(); mayBeDead && time.Since(start) < moveMax; {
		status, err := w.client.JobStatus(ctx, idOf(l.Handle).String(), InQueue(w.queue()))
		if err != nil || !slices.ContainsFunc(status.Copies, isLeaving) {
			return err
		}
		sleep(ctx, movePoll)
	}
	return nil
}
