package courant

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"example.com/courant/internal/wire"
)

// A worker passes the deliveries of one subscription to a fixed number of goroutines.
type worker struct {
	workSettings
	client *Client
	from   string
	source wire.Destination
	log    *slog.Logger
	handle func(context.Context, *lease) error
	// declareDenied means that the user may not declare the results queue.
	declareDenied atomic.Bool

	mu      sync.Mutex
	arrived sync.Cond
	waiting []*lease
	// running has an element for each goroutine, which is nil while that is idle.
	running []*lease
	// unfinished finds the elements of running by their message.
	unfinished map[MessageID]*lease
	// stuck counts the handlers that have been abandoned and have not returned.
	stuck    int
	conn     *conn
	stopping bool
	// warnedAt is when the worker last logged a rejected verdict.
	warnedAt time.Time
	outcomes
}

// The worker has its own connection, so its subscription number is fixed.
const workerSubscription = 1

const (
	// patience is how long the worker waits for a handler that has timed out.
	patience = time.Second
	// cleanupTime is how long a shutdown waits for the handlers that it has canceled.
	cleanupTime = 2 * time.Second
)

// giveBack returns a message to its queue without counting a failed attempt.
var giveBack = wire.Verdict{Action: wire.Snooze}

var errGoexit = errors.New("the handler called runtime.Goexit")

func newWorker(c *Client, from string, source wire.Destination, s workSettings) *worker {
	w := &worker{
		workSettings: s, client: c, from: from, source: source,
		log: c.settings.log.With("from", from), running: make([]*lease, s.concurrency),
	}
	w.unfinished, w.remembered = map[MessageID]*lease{}, map[MessageID]outcome{}
	w.arrived.L = &w.mu
	return w
}

func (w *worker) run(parent context.Context) error {
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	stopped := make(chan struct{})
	defer close(stopped)
	w.client.workers.Store(w, stopped)
	defer w.client.workers.Delete(w)
	defer context.AfterFunc(w.client.working, cancel)()
	if w.client.working.Err() != nil {
		cancel()
	}

	var handlers sync.WaitGroup
	for slot := range w.concurrency {
		handlers.Add(1)
		go w.serve(context.WithoutCancel(parent), slot, handlers.Done)
	}
	idle := make(chan struct{})
	go func() { handlers.Wait(); close(idle) }()

	go w.keepLeases(stopped)
	c, err := w.consume(ctx)
	if err != nil {
		w.releaseAll(ErrLeaseLost)
	}
	w.shutDown(c, idle)
	switch {
	case err != nil:
		return fmt.Errorf("cannot consume from %s: %w", w.from, err)
	case parent.Err() == nil:
		return fmt.Errorf("cannot consume from %s: the client is %w", w.from, ErrClosed)
	}
	return nil
}

// consume keeps a subscription open until ctx ends, and returns its connection if there is one.
func (w *worker) consume(ctx context.Context) (*conn, error) {
	d := dialer{settings: w.client.settings, idle: w.lease, receive: w.receive}
	if l := w.client.listener; l != nil {
		defer l.reserve(&d)()
	}
	var c *conn
	var err error
	// A worker that has just started, or whose queue was deleted, fails at the first rejection.
	var retryFor time.Duration
	for brief := 0; ; {
		c, err = d.redial(ctx, c, d.loginPatience(), func(error) {})
		opened := time.Now()
		if err == nil {
			err = w.subscribeWithin(ctx, c, retryFor)
		}
		if err == nil {
			select {
			case <-c.done:
				if err, retryFor = c.err, d.loginPatience(); errors.Is(err, errQueueDeleted) {
					retryFor = 0
				}
			case <-ctx.Done():
			}
		}
		if ctx.Err() != nil {
			return c, nil
		}
		if isPermanent(err) {
			return c, err
		}
		c.quit()
		<-c.done
		w.detachAll()
		if lost := (*ConnectionError)(nil); errors.Is(err, ErrCanceled) && errors.As(err, &lost) {
			w.log.Warn("courant: the worker is subscribing again", "error", lost.Err)
		} else {
			w.log.Warn("courant: the worker is reconnecting", "error", err)
		}
		if brief++; time.Since(opened) > time.Second {
			brief = 0
		}
		sleep(ctx, reconnectDelay(brief))
	}
}

// subscribeWithin repeats a rejected subscription once per second, for as long as limit.
func (w *worker) subscribeWithin(ctx context.Context, c *conn, limit time.Duration) error {
	for start := time.Now(); ; {
		err := w.subscribe(ctx, c)
		if !isPermanent(err) || time.Since(start) >= limit {
			return err
		}
		w.log.Warn("courant: the worker cannot subscribe yet", "error", err)
		if !sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
}

func (w *worker) subscribe(ctx context.Context, c *conn) error {
	w.mu.Lock()
	if w.conn, w.connectedAt = c, time.Now(); w.stuck > 0 {
		w.limitPrefetch()
	}
	awaited := w.awaited()
	w.mu.Unlock()
	var flags byte = wire.HasPrefetch
	if slices.Contains(c.features, "worker") {
		flags |= wire.Worker
	}
	_, err := c.call(ctx, func(b []byte, req uint32) []byte {
		return wire.AppendSubscribe(b, req, wire.Subscription{
			Number: workerSubscription, Flags: flags, From: w.source,
			Subscriber: w.subscriber, Prefetch: uint32(w.concurrency + w.buffer),
			VisibilityMS: milliseconds(w.lease),
		})
	})
	// The broker rejects the extension of an old lease, but learns that the job did not crash.
	for _, handle := range awaited {
		c.send(func(b []byte, req uint32) []byte {
			v := wire.Verdict{Action: wire.Extend, MS: milliseconds(w.lease)}
			return wire.AppendSettle(b, req, v, handle)
		}, func(r reply) bool { return r.count == 0 })
	}
	return err
}

func (w *worker) shutDown(c *conn, idle <-chan struct{}) {
	w.mu.Lock()
	w.stopping = true
	// Unsubscribing would delete a session's own queue, and with it the running handlers' leases.
	if c != nil && !w.isTransient() {
		c.send(func(b []byte, req uint32) []byte {
			return wire.AppendUnsubscribe(b, req, workerSubscription)
		}, nil)
		w.returnWaiting()
	}
	w.waiting = nil
	w.arrived.Broadcast()
	w.mu.Unlock()

	select {
	case <-idle:
	case <-time.After(w.grace):
	}
	w.releaseAll(ErrShutdown)
	select {
	case <-idle:
	case <-time.After(cleanupTime):
	}
	if c != nil {
		c.quit()
	}
}

func (w *worker) isTransient() bool { return w.source.Type != wire.Queue && w.subscriber == "" }

// queue implements [Message.Queue].
func (w *worker) queue() string {
	switch {
	case w.subscriber != "":
		return w.source.Name + "/" + w.subscriber
	case w.source.Type == wire.Queue:
		return w.source.Name
	}
	return ""
}

func (w *worker) receive(c *conn, frame byte, body []byte) error {
	if frame == wire.FrameCancel {
		// The attempt to subscribe again then returns the precise error.
		_, reason, _ := wire.ParseCancel(body)
		// A user or a permission may be missing only briefly.
		if reason != "not_allowed" {
			w.releaseAll(ErrLeaseLost)
		}
		return canceled(reason)
	}
	if frame == wire.FrameRefused {
		w.warnOfRejection(body)
	}
	if frame == wire.FrameCanceled {
		_, job, err := wire.ParseCanceled(body)
		if err == nil && w.cancelJob(idOf(job)) {
			w.log.Info("courant: the job was canceled", "id", idOf(job))
		}
		return err
	}
	if frame != wire.FrameDeliver {
		return nil
	}
	now := time.Now()
	expires, giveUp := now.Add(w.lease), now.Add(w.handlerTimeout)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stuck == w.concurrency {
		time.AfterFunc(returnPause, func() {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.returnWaiting()
		})
	}
	return wire.ParseDeliveries(body, func(d wire.Delivery) {
		l := &lease{Delivery: d, worker: w, handle: d.Handle, conn: c, expires: expires, giveUp: giveUp}
		switch {
		case w.resume(l, now):
		case !w.stopping:
			if d.Attempt > 1 {
				w.dropExpired(idOf(d.Handle))
			}
			w.waiting = append(w.waiting, l)
			w.arrived.Signal()
		case !w.isTransient():
			l.settle(giveBack)
		}
	})
}

// warnOfRejection logs that the broker rejected a verdict, at most once per lease.
func (w *worker) warnOfRejection(body []byte) {
	e, _ := wire.ParseRefused(body)
	w.mu.Lock()
	isDue := e.Count > 0 && time.Since(w.warnedAt) >= w.lease
	if isDue {
		w.warnedAt = time.Now()
	}
	w.mu.Unlock()
	if isDue {
		w.log.Warn("courant: the broker rejected the result of a job, so its message may be "+
			"redelivered or dead-lettered, unless it was canceled. If the lease expired, raise "+
			"Lease or HandlerTimeout", "error", e.Description)
	}
}

// serve runs one handler after another until the worker stops, and then calls done.
func (w *worker) serve(base context.Context, slot int, done func()) {
	timer := time.AfterFunc(w.handlerTimeout, func() { w.timeOut(slot) })
	defer timer.Stop()
	var l *lease
	defer func() {
		if l == nil {
			done()
			return
		}
		// The handler called runtime.Goexit, which cannot be stopped, so a new goroutine continues.
		w.finish(slot, l, errGoexit, nil)
		go w.serve(base, slot, done)
	}()
	for {
		ctx, cancel := context.WithCancelCause(base)
		if l = w.take(slot, cancel); l == nil {
			cancel(nil)
			return
		}
		timer.Reset(w.handlerTimeout)
		_, _ = w.runJob(ctx, slot, l)
	}
}

// runJob runs a handler and sends its verdict. It returns why the handler was canceled, if it was,
// and the handler's result.
func (w *worker) runJob(ctx context.Context, slot int, l *lease) (cause, err error) {
	ctx, stop := context.WithDeadlineCause(ctx, l.giveUp, ErrHandlerTimeout)
	defer stop()
	err = w.handle(context.WithValue(ctx, handlerDeadlineKey{}, l.giveUp), l)
	cause = context.Cause(ctx)
	w.finish(slot, l, err, cause)
	return cause, err
}

// finish frees a slot and sends the verdict for its handler's result.
func (w *worker) finish(slot int, l *lease, err, cause error) {
	v := ack
	if err != nil && !l.jobCanceled.Load() {
		v = w.judge(l, err, cause)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case l.abandoned:
		w.stuck--
		w.limitPrefetch()
	case l.jobCanceled.Load():
		l.drop()
	case l.acked:
	// If the commit was not applied, a plain ack would lose its messages.
	case l.void, l.inDoubt && err == nil:
		l.settle(giveBack)
	// A canceled handler may return nil without having done its work.
	case l.committing, cause != nil && err == nil:
		l.settle(v)
	default:
		w.conclude(l, v)
	}
	if id := idOf(l.handle); w.unfinished[id] == l {
		delete(w.unfinished, id)
	}
	l.cancel(nil)
	w.running[slot], l.cancel, l.released = nil, nil, true
}

// take waits for a delivery. It returns nil when the worker stops.
func (w *worker) take(slot int, cancel context.CancelCauseFunc) *lease {
	w.mu.Lock()
	defer w.mu.Unlock()
	for !w.stopping {
		if l := w.next(slot, cancel); l != nil {
			return l
		}
		w.arrived.Wait()
	}
	return nil
}

// next gives a slot the first delivery that can start, if any. The caller holds the worker's lock.
func (w *worker) next(slot int, cancel context.CancelCauseFunc) *lease {
	for len(w.waiting) > 0 {
		l := w.waiting[0]
		w.waiting[0], w.waiting = nil, w.waiting[1:]
		if l.released {
			continue
		}
		now := time.Now()
		if now.After(l.expires) {
			l.settle(giveBack)
			continue
		}
		if w.resume(l, now) {
			continue
		}
		w.unfinished[idOf(l.handle)] = l
		l.cancel, l.giveUp, w.running[slot] = cancel, now.Add(w.handlerTimeout), l
		return l
	}
	return nil
}

func (w *worker) timeOut(slot int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l := w.running[slot]; l != nil && !time.Now().Before(l.giveUp) {
		// The deadline ends the context. Canceling it here could change its error to Canceled.
		l.released, l.canceled = true, true
		time.AfterFunc(patience, func() { w.abandon(l) })
	}
}

// abandon fails the attempt of a handler that is still running after its timeout.
func (w *worker) abandon(l *lease) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l.cancel == nil || l.abandoned {
		return
	}
	l.abandoned = true
	w.stuck++
	w.limitPrefetch()
	w.returnWaiting()
	if l.jobCanceled.Load() {
		w.log.Warn("courant: the handler of a canceled job is still running after its timeout",
			"id", idOf(l.Handle))
		l.drop()
	} else if !l.committing {
		w.conclude(l, w.judge(l, fmt.Errorf("%w and ignores its context", ErrHandlerTimeout), nil))
	}
}

// judge returns the verdict for a handler's error. cause is set if the handler was canceled.
func (w *worker) judge(l *lease, err, cause error) wire.Verdict {
	v := classify(int(l.Attempt), err, cause)
	if v.Action == wire.Nack && errors.Is(cause, ErrHandlerTimeout) && l.stalled.Load() {
		v.Action = wire.Snooze
	}
	if v.Action == wire.Snooze && v.Reason != "" {
		w.log.Warn("courant: a job was postponed", "id", idOf(l.Handle), "error", v.Reason)
		return postpone
	}
	if v.Action != wire.Snooze {
		w.log.Warn("courant: the handler failed", "id", idOf(l.Handle), "attempt", l.Attempt,
			"rejected", v.Action == wire.Reject, "error", v.Reason)
	}
	v.Reason = strings.ReplaceAll(truncate(v.Reason, reasonMax), detailsSeparator, " ")
	// The flag Keep means that the payload cannot be decoded, so no handler has run.
	if v.Action != wire.Snooze && v.Flags&wire.Keep == 0 {
		started := l.giveUp.Add(-w.handlerTimeout)
		v.Reason += encodeDetails(err, time.Since(started))
	}
	return v
}

func classify(attempt int, err, cause error) (v wire.Verdict) {
	nack := func(reason string) wire.Verdict {
		delay := milliseconds(backoff(attempt, time.Second, 5*time.Minute))
		return wire.Verdict{Action: wire.Nack, Flags: wire.Fallback, MS: delay, Reason: reason}
	}
	// The error's methods can panic, for example if it is a nil pointer.
	defer func() {
		if value := recover(); value != nil {
			v = nack(fmt.Sprintf("the handler returned a %T that panics: %v", err, value))
		}
	}()
	var snooze *SnoozeError
	var reject *RejectError
	switch {
	case errors.As(err, &snooze):
		if snooze.Delay < 0 || snooze.Delay > snoozeMax {
			return nack(fmt.Sprintf("the snooze delay is %v, but must be from 0 to 69 years",
				snooze.Delay))
		}
		return wire.Verdict{Action: wire.Snooze, MS: milliseconds(snooze.Delay)}
	case errors.As(err, new(undecodableError)):
		return wire.Verdict{Action: wire.Reject, Flags: wire.Keep, Reason: err.Error()}
	case errors.As(err, &reject):
		return wire.Verdict{Action: wire.Reject, Reason: err.Error()}
	case errors.Is(cause, ErrShutdown) || errors.Is(cause, ErrLeaseLost):
		return giveBack
	case isTrouble(err):
		return wire.Verdict{Action: wire.Snooze, MS: postpone.MS, Reason: err.Error()}
	case cause != nil && !errors.Is(err, cause):
		return nack(cause.Error() + ": " + err.Error())
	}
	return nack(err.Error())
}
