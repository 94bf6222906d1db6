package courant

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"example.com/courant/internal/wire"
)

const (
	// overdueMax limits how long a retry waits for a handler that ignores its timeout, since that
	// handler may never return.
	overdueMax = 10 * time.Second
	// returnPause keeps a message that cannot start from circling between broker and worker.
	returnPause = 250 * time.Millisecond
	// renewalMax is half the time for which an extension keeps the ordering key of a canceled job.
	// It also limits how long a cancel goes unnoticed if the broker does not announce it.
	renewalMax = 5 * time.Second
)

// A lease is a worker's hold on one message.
type lease struct {
	// Delivery is the one that started the handler.
	wire.Delivery
	worker  *worker
	outputs outputs
	// stalled means that the broker has made a commit wait.
	stalled atomic.Bool
	// jobCanceled means that the broker has announced a cancel, so the handler's result is ignored.
	jobCanceled atomic.Bool

	// The worker's lock guards these fields.

	// handle belongs to the latest delivery. It is valid only on conn, which is nil once lost.
	handle  wire.Handle
	conn    *conn
	expires time.Time
	// giveUp is the time after which the lease is no longer extended.
	giveUp time.Time
	// cancel is set while the handler runs.
	cancel context.CancelCauseFunc
	// released means that the worker no longer extends the lease.
	released bool
	// revoked means that the broker has ended the lease of a running handler. The worker extends it
	// although it is released, because that keeps the ordering key of a canceled job.
	revoked bool
	// canceled means that the handler has been told to stop.
	canceled bool
	// void means that the message returns to its queue, whatever the handler's result is.
	void bool
	// committing means that a transaction acks the message.
	committing bool
	// acked means that this transaction has succeeded.
	acked bool
	// inDoubt means that such a transaction has ended with an unknown outcome.
	inDoubt bool
	// resultInDoubt means that Complete has sent one of those, so a result may be stored.
	resultInDoubt bool
	// abandoned means that the worker has nacked the message without waiting for its handler.
	abandoned bool
}

// release stops extending a lease and cancels its handler. The caller holds the worker's lock.
func (l *lease) release(cause error) {
	if l.acked && errors.Is(cause, ErrLeaseLost) {
		return
	}
	if l.released = true; l.cancel != nil {
		l.canceled = true
		l.cancel(cause)
	}
}

// revoke cancels the handler of a lease that the broker has ended, or drops the job if it has not
// started. The caller holds the worker's lock.
func (l *lease) revoke() {
	if l.cancel == nil && !l.released {
		l.drop()
	}
	l.revoked = true
	l.release(ErrLeaseLost)
}

// drop frees the prefetch slot and the ordering key of a canceled job. It is harmless if the lease
// was only lost. The broker rejects it in both cases, which needs no warning.
func (l *lease) drop() {
	if l.conn != nil {
		l.conn.send(func(b []byte, req uint32) []byte {
			return wire.AppendSettle(b, req, giveBack, l.handle)
		}, func(r reply) bool { return r.count == 0 })
	}
}

// lose revokes a lease that the broker no longer knows.
func (l *lease) lose() {
	l.worker.mu.Lock()
	defer l.worker.mu.Unlock()
	l.revoke()
}

// cancelJob handles a CANCELED frame, and reports whether it is the first one for a job that the
// worker holds. The broker repeats the frame for each extension of a delivery that has ended.
func (w *worker) cancelJob(id MessageID) (isFirst bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, leases := range [][]*lease{w.running, w.waiting} {
		for _, l := range leases {
			if l != nil && idOf(l.handle) == id && !l.acked {
				isFirst = !l.jobCanceled.Swap(true)
				l.revoke()
			}
		}
	}
	return isFirst
}

// forfeit makes the job run again, whatever its handler returns.
func (l *lease) forfeit() {
	l.worker.mu.Lock()
	defer l.worker.mu.Unlock()
	l.void = true
	l.release(ErrLeaseLost)
}

// state returns the connection of the latest delivery, which is nil once lost, and whether the
// handler has returned or been canceled.
func (l *lease) state() (c *conn, isOver bool) {
	l.worker.mu.Lock()
	defer l.worker.mu.Unlock()
	return l.conn, l.released || l.canceled
}

// keepWaiting prepares for another commit, and reports whether the handler may still make one.
func (l *lease) keepWaiting(cause error) bool {
	w := l.worker
	if !l.stalled.Swap(true) {
		w.log.Warn("courant: a job waits for the broker", "id", idOf(l.Handle), "error", cause)
	}
	w.mu.Lock()
	// The ticker skips a lease whose commit is in flight.
	wasSkipped := time.Until(l.expires) < w.lease-w.renewal()
	isOver := l.released || l.canceled
	w.mu.Unlock()
	if wasSkipped {
		w.extend()
	}
	return !isOver
}

func (l *lease) assumeAcked() {
	l.worker.mu.Lock()
	defer l.worker.mu.Unlock()
	l.acked, l.committing = true, true
}

func (l *lease) mayHaveResult() bool {
	l.worker.mu.Lock()
	defer l.worker.mu.Unlock()
	return l.resultInDoubt
}

func (l *lease) isAcked() bool {
	l.worker.mu.Lock()
	defer l.worker.mu.Unlock()
	return l.acked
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

// detachAll runs after a connection has ended. The running handlers continue for one lease, in
// which their messages can be redelivered.
func (w *worker) detachAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, l := range w.running {
		if l != nil && l.conn != nil {
			l.conn, l.expires = nil, time.Now().Add(w.lease)
		}
	}
	w.conn, w.waiting = nil, nil
	w.rememberUnsynced()
}

// awaited returns the handles of the jobs that wait for a redelivery. The caller holds the
// worker's lock.
func (w *worker) awaited() (handles []wire.Handle) {
	for _, l := range w.running {
		if l != nil && l.conn == nil && !l.released {
			handles = append(handles, l.handle)
		}
	}
	for _, o := range w.remembered {
		handles = append(handles, o.handle)
	}
	return handles
}

// resume gives a redelivery to the handler that is still running its message, or applies the
// verdict of one that has finished. It returns false if the message needs a new handler.
func (w *worker) resume(l *lease, now time.Time) bool {
	// A first delivery can have a known ID if the broker was restored from a disk snapshot.
	if l.Attempt == 1 && !l.Suspect {
		return false
	}
	switch earlier := w.unfinished[idOf(l.handle)]; {
	case w.repeat(l):
	case earlier == nil, now.Sub(earlier.giveUp) > patience+min(w.lease, overdueMax):
		return false
	case earlier.committing || earlier.abandoned || now.After(earlier.giveUp):
		l.settle(wire.Verdict{Action: wire.Snooze, MS: milliseconds(returnPause)})
	default:
		earlier.handle, earlier.conn, earlier.expires = l.handle, l.conn, l.expires
		earlier.released, earlier.revoked, earlier.void = false, false, earlier.canceled
	}
	return true
}

// dropExpired forgets an earlier delivery of a message, which expired unread while the process was
// paused. The search is limited, since every retry pays for it. The caller holds the worker's lock.
func (w *worker) dropExpired(id MessageID) {
	const searchMax = 256
	for _, l := range w.waiting[max(len(w.waiting)-searchMax, 0):] {
		if idOf(l.handle) == id {
			l.released = true
		}
	}
}

// returnWaiting gives back the messages that have not started. The caller holds the worker's lock.
func (w *worker) returnWaiting() {
	for _, l := range w.waiting {
		if !l.revoked {
			l.settle(giveBack)
		}
	}
	w.waiting = nil
}

// limitPrefetch excludes the slots of stuck handlers. It cannot go below 1, and unsubscribing
// could delete the queue. The caller holds the worker's lock.
func (w *worker) limitPrefetch() {
	limit := w.concurrency - w.stuck + w.buffer
	if w.stuck == w.concurrency {
		limit = 1
	}
	if w.conn != nil {
		w.conn.send(func(b []byte, req uint32) []byte {
			return wire.AppendSessionPrefetch(b, req, uint32(limit))
		}, nil)
	}
}

// renewal returns the time between extensions. It divides the lease evenly, so that a tick
// coincides with the expiry.
func (w *worker) renewal() time.Duration {
	return w.lease / max(3, (w.lease+renewalMax-1)/renewalMax)
}

// keepLeases extends the leases until stop is closed.
func (w *worker) keepLeases(stop <-chan struct{}) {
	ticker := time.NewTicker(w.renewal())
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			w.extend()
		case <-stop:
			return
		}
	}
}

// extend renews all leases, and releases those whose last renewal has run out.
func (w *worker) extend() {
	w.mu.Lock()
	defer w.mu.Unlock()
	// A canceled handler can occupy its slot for a long time, while other workers are idle.
	isBlocking := func(l *lease) bool { return l != nil && l.canceled && !l.abandoned }
	if slices.ContainsFunc(w.running, isBlocking) {
		w.returnWaiting()
	}
	now := time.Now()
	var held []*lease
	for _, l := range slices.Concat(w.running, w.waiting) {
		switch {
		case l == nil:
		case l.revoked:
			if l.cancel != nil && l.conn != nil && !l.acked && now.Before(l.giveUp) {
				held = append(held, l)
			}
		case l.released || l.committing:
		// The margin absorbs the jitter of the tick that coincides with the expiry.
		case now.Add(w.renewal() / 10).After(l.expires), l.cancel == nil && now.After(l.giveUp):
			if l.release(ErrLeaseLost); l.cancel == nil {
				l.settle(giveBack)
			}
		case l.conn != nil:
			held = append(held, l)
		}
	}
	w.waiting = slices.DeleteFunc(w.waiting, func(l *lease) bool { return l.released })
	for batch := range slices.Chunk(held, wire.BatchMax) {
		handles := make([]wire.Handle, len(batch))
		for i, l := range batch {
			handles[i] = l.handle
		}
		extended := func(r reply) bool { return w.extended(batch, handles, r, now.Add(w.lease)) }
		w.conn.send(func(b []byte, req uint32) []byte {
			v := wire.Verdict{Action: wire.Extend, MS: milliseconds(w.lease)}
			return wire.AppendSettle(b, req, v, handles...)
		}, extended)
		// A slow disk must not cost the leases, and a pong overtakes the replies that wait for it.
		if w.syncing != nil {
			w.conn.send(wire.AppendPing, extended)
		}
	}
}

// extended applies a reply to an extension. The broker rejects each lost lease and then sends OK.
func (w *worker) extended(
	batch []*lease, handles []wire.Handle, r reply, expires time.Time,
) (done bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.count > 0 && r.index < len(batch) {
		for i := r.index; i < min(r.index+r.count, len(batch)); i++ {
			if batch[i].handle == handles[i] {
				batch[i].revoke()
			}
		}
		return false
	}
	for _, l := range batch {
		if r.err == nil && expires.After(l.expires) {
			l.expires = expires
		}
	}
	return true
}
