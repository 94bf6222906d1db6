package courant

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"example.com/courant/internal/wire"
)

// A lease is an unacked delivery. It is valid only on its connection.
type lease struct {
	wire.Delivery
	conn   *conn
	worker *worker

	// The worker's lock guards these fields.
	expires time.Time
	// giveUp is the time after which the lease is no longer extended.
	giveUp time.Time
	// cancel is set while the handler runs.
	cancel context.CancelCauseFunc
	// released means that the worker no longer extends the lease.
	released bool
	// committing means that a transaction acks the message.
	committing bool
	// abandoned means that the worker has nacked the message without waiting for its handler.
	abandoned bool
}

// A worker passes the deliveries of one subscription to a fixed number of goroutines.
type worker struct {
	workSettings
	client *Client
	from   string
	source wire.Destination
	log    *slog.Logger
	handle func(context.Context, *lease) error

	mu      sync.Mutex
	arrived sync.Cond
	waiting []*lease
	// running has an element for each goroutine, which is nil while that is idle.
	running  []*lease
	stopping bool
}

// The worker has its own connection, so its subscription number is fixed.
const workerSubscription = 1

// patience is how long the worker waits for a handler that it has canceled.
const patience = time.Second

// giveBack returns a message to its queue without counting a failed attempt.
var giveBack = wire.Verdict{Action: wire.Snooze}

func newWorker(c *Client, from string, source wire.Destination, s workSettings) *worker {
	w := &worker{
		workSettings: s, client: c, from: from, source: source,
		log: c.settings.log.With("from", from), running: make([]*lease, s.concurrency),
	}
	w.arrived.L = &w.mu
	return w
}

func (w *worker) run(parent context.Context) error {
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	defer context.AfterFunc(w.client.life, cancel)()

	var handlers sync.WaitGroup
	for slot := range w.concurrency {
		handlers.Add(1)
		go w.serve(context.WithoutCancel(parent), slot, handlers.Done)
	}
	idle := make(chan struct{})
	go func() { handlers.Wait(); close(idle) }()

	ticker := time.NewTicker(w.lease / 3)
	defer ticker.Stop()
	c, err := w.consume(ctx, ticker.C)
	w.shutDown(c, ticker.C, idle)
	switch {
	case err != nil:
		return fmt.Errorf("cannot consume from %s: %w", w.from, err)
	case parent.Err() == nil:
		return fmt.Errorf("cannot consume from %s: the client is %w", w.from, ErrClosed)
	}
	return nil
}

// consume keeps a subscription open until ctx ends, and returns its connection if there is one.
func (w *worker) consume(ctx context.Context, tick <-chan time.Time) (*conn, error) {
	d := dialer{settings: w.client.settings, idle: w.lease, receive: w.receive}
	if l := w.client.listener; l != nil {
		defer l.reserve(&d)()
	}
	for brief := 0; ; {
		c, err := d.redial(ctx, func(error) {})
		opened := time.Now()
		if err == nil {
			err = w.subscribe(ctx, c)
		}
		if err == nil {
			err = w.keepLeases(c, tick, ctx.Done(), nil)
		}
		if ctx.Err() != nil {
			return c, nil
		}
		if isPermanent(err) {
			return c, err
		}
		w.releaseAll(ErrLeaseLost)
		c.quit()
		<-c.done
		w.releaseAll(ErrLeaseLost)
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

func (w *worker) subscribe(ctx context.Context, c *conn) error {
	_, err := c.call(ctx, func(b []byte, req uint32) []byte {
		return wire.AppendSubscribe(b, req, wire.Subscription{
			Number: workerSubscription, Flags: wire.HasPrefetch, From: w.source,
			Subscriber: w.subscriber, Prefetch: uint32(w.concurrency + w.buffer),
			VisibilityMS: milliseconds(w.lease),
		})
	})
	return err
}

// keepLeases extends the leases until the connection fails, until is closed or deadline arrives.
func (w *worker) keepLeases(
	c *conn, tick <-chan time.Time, until <-chan struct{}, deadline <-chan time.Time,
) error {
	for {
		select {
		case <-tick:
			w.extend(c)
		case <-c.done:
			return c.err
		case <-until:
			return nil
		case <-deadline:
			return nil
		}
	}
}

func (w *worker) shutDown(c *conn, tick <-chan time.Time, idle <-chan struct{}) {
	w.mu.Lock()
	w.stopping = true
	// Unsubscribing would delete a session's own queue, and with it the running handlers' leases.
	if c != nil && !w.isTransient() {
		c.send(func(b []byte, req uint32) []byte {
			return wire.AppendUnsubscribe(b, req, workerSubscription)
		}, nil)
		for _, l := range w.waiting {
			l.conn.settle(giveBack, l.Handle)
		}
	}
	w.waiting = nil
	w.arrived.Broadcast()
	w.mu.Unlock()

	cause := ErrShutdown
	if c == nil || w.keepLeases(c, tick, idle, time.After(w.grace)) != nil {
		cause = ErrLeaseLost
	}
	w.releaseAll(cause)
	select {
	case <-idle:
	case <-time.After(patience):
	}
	if c != nil {
		c.quit()
	}
}

func (w *worker) isTransient() bool { return w.source.Type != wire.Queue && w.subscriber == "" }

func (w *worker) receive(c *conn, frame byte, body []byte) error {
	if frame == wire.FrameCancel {
		// The attempt to subscribe again then returns the precise error.
		_, reason, _ := wire.ParseCancel(body)
		return canceled(reason)
	}
	if frame != wire.FrameDeliver {
		return nil
	}
	now := time.Now()
	expires, giveUp := now.Add(w.lease), now.Add(w.handlerTimeout)
	w.mu.Lock()
	defer w.mu.Unlock()
	return wire.ParseDeliveries(body, func(d wire.Delivery) {
		if !w.stopping {
			l := &lease{Delivery: d, conn: c, worker: w, expires: expires, giveUp: giveUp}
			w.waiting = append(w.waiting, l)
			w.arrived.Signal()
		} else if !w.isTransient() {
			c.settle(giveBack, d.Handle)
		}
	})
}

// serve runs one handler after another until the worker stops, and then calls done.
func (w *worker) serve(base context.Context, slot int, done func()) {
	// One timer for all handlers of the slot is cheaper than a context with a deadline for each.
	timer := time.AfterFunc(w.handlerTimeout, func() { w.timeOut(slot) })
	defer timer.Stop()
	var l *lease
	defer func() {
		if l == nil {
			done()
			return
		}
		// The handler called runtime.Goexit, which cannot be stopped, so a new goroutine continues.
		w.finish(slot, l, errors.New("the handler called runtime.Goexit"), nil)
		go w.serve(base, slot, done)
	}()
	for {
		ctx, cancel := context.WithCancelCause(base)
		if l = w.take(slot, cancel); l == nil {
			cancel(nil)
			return
		}
		timer.Reset(w.handlerTimeout)
		if err := w.handle(ctx, l); err != nil {
			w.finish(slot, l, err, context.Cause(ctx))
		} else {
			w.finish(slot, l, nil, nil)
		}
	}
}

// finish frees a slot and sends the verdict for its handler's result.
func (w *worker) finish(slot int, l *lease, err, cause error) {
	w.mu.Lock()
	cancel, abandoned := l.cancel, l.abandoned
	w.running[slot], l.cancel, l.released = nil, nil, true
	w.mu.Unlock()
	switch {
	case abandoned:
	case err == nil:
		l.conn.settle(wire.Verdict{Action: wire.Ack}, l.Handle)
	default:
		l.conn.settle(w.judge(l, err, cause), l.Handle)
	}
	cancel(nil)
}

// take waits for a delivery. It returns nil when the worker stops.
func (w *worker) take(slot int, cancel context.CancelCauseFunc) *lease {
	w.mu.Lock()
	defer w.mu.Unlock()
	for !w.stopping {
		if len(w.waiting) == 0 {
			w.arrived.Wait()
			continue
		}
		l := w.waiting[0]
		w.waiting[0], w.waiting = nil, w.waiting[1:]
		if l.released {
			continue
		}
		now := time.Now()
		if now.After(l.expires) {
			l.conn.settle(giveBack, l.Handle)
			continue
		}
		l.cancel, l.giveUp, w.running[slot] = cancel, now.Add(w.handlerTimeout), l
		return l
	}
	return nil
}

func (w *worker) timeOut(slot int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l := w.running[slot]; l != nil && !time.Now().Before(l.giveUp) {
		l.release(ErrHandlerTimeout)
		time.AfterFunc(patience, func() { w.abandon(l) })
	}
}

// abandon fails the attempt of a handler that is still running after its timeout.
func (w *worker) abandon(l *lease) {
	w.mu.Lock()
	stuck := l.cancel != nil && !l.committing && !l.abandoned
	l.abandoned = l.abandoned || stuck
	w.mu.Unlock()
	if stuck {
		err := fmt.Errorf("%w and ignores its context", ErrHandlerTimeout)
		l.conn.settle(w.judge(l, err, nil), l.Handle)
	}
}

// judge returns the verdict for a handler's error. cause is set if the handler was canceled.
func (w *worker) judge(l *lease, err, cause error) wire.Verdict {
	v := classify(int(l.Attempt), err, cause)
	if v.Action != wire.Snooze {
		w.log.Warn("courant: the handler failed", "id", idOf(l.Handle), "attempt", l.Attempt,
			"rejected", v.Action == wire.Reject, "error", v.Reason)
	}
	const reasonMax = 512
	v.Reason = strings.ToValidUTF8(v.Reason[:min(len(v.Reason), reasonMax)], "")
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
	case errors.As(err, &reject):
		return wire.Verdict{Action: wire.Reject, Reason: err.Error()}
	case errors.Is(cause, ErrShutdown) || errors.Is(cause, ErrLeaseLost):
		return giveBack
	case cause != nil && !errors.Is(err, cause):
		return nack(cause.Error() + ": " + err.Error())
	}
	return nack(err.Error())
}

// release stops extending a lease and cancels its handler. The caller holds the worker's lock.
func (l *lease) release(cause error) {
	if l.released = true; l.cancel != nil {
		l.cancel(cause)
	}
}

func (w *worker) releaseAll(cause error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, l := range slices.Concat(w.running, w.waiting) {
		if l != nil {
			l.release(cause)
		}
	}
	w.waiting = nil
}

// extend renews all leases, and releases those whose last renewal has run out.
func (w *worker) extend(c *conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	var held []*lease
	for _, l := range slices.Concat(w.running, w.waiting) {
		switch {
		case l == nil || l.released || l.committing:
		// The margin absorbs the jitter of the tick that coincides with the expiry.
		case now.Add(w.lease / 30).After(l.expires), l.cancel == nil && now.After(l.giveUp):
			if l.release(ErrLeaseLost); l.cancel == nil {
				c.settle(giveBack, l.Handle)
			}
		default:
			held = append(held, l)
		}
	}
	w.waiting = slices.DeleteFunc(w.waiting, func(l *lease) bool { return l.released })
	for batch := range slices.Chunk(held, wire.BatchMax) {
		handles := make([]wire.Handle, len(batch))
		for i, l := range batch {
			handles[i] = l.Handle
		}
		c.send(func(b []byte, req uint32) []byte {
			v := wire.Verdict{Action: wire.Extend, MS: milliseconds(w.lease)}
			return wire.AppendSettle(b, req, v, handles...)
		}, func(r reply) bool { return w.extended(batch, r, now.Add(w.lease)) })
	}
}

// extended applies a reply to an extension. The broker rejects each lost lease and then sends OK.
func (w *worker) extended(batch []*lease, r reply, expires time.Time) (done bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.count > 0 && r.index < len(batch) {
		for _, l := range batch[r.index:min(r.index+r.count, len(batch))] {
			l.release(ErrLeaseLost)
		}
		return false
	}
	if r.err == nil {
		for _, l := range batch {
			l.expires = expires
		}
	}
	return true
}
