package courant

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"example.com/courant/internal/wire"
)

const (
	// outcomesMax limits the unsynced acks, and the remembered verdicts.
	outcomesMax = 1 << 16
	syncPause   = 20 * time.Millisecond
)

// outcomes holds the verdicts that the broker may not have stored, so that a redelivery does not
// run its job again. The worker's lock guards it.
//
// A rewound message looks like a redelivery. An ack is therefore forgotten as soon as the broker
// has synced it, and every verdict after one lease with a connection. A nack or snooze that was
// sent is not remembered, because its redelivery can be the retry that it asked for.
type outcomes struct {
	remembered  map[MessageID]outcome
	connectedAt time.Time
	// unsynced has the acks of the current connection.
	unsynced []wire.Handle
	// syncing is the connection whose acks are being synced. Its other replies wait for that.
	syncing *conn
}

type outcome struct {
	verdict wire.Verdict
	at      time.Time
	handle  wire.Handle
}

var ack = wire.Verdict{Action: wire.Ack}

// conclude sends the verdict of a job, or remembers it if the connection has been lost.
func (w *worker) conclude(l *lease, v wire.Verdict) {
	if !l.settle(v) {
		w.remember(l.handle, v)
	} else if v.Action == wire.Ack && len(w.unsynced) < outcomesMax {
		if w.unsynced = append(w.unsynced, l.handle); w.syncing == nil {
			w.sync(l.conn)
		}
	}
}

// settle sends a verdict, and returns false if there is no connection.
func (l *lease) settle(v wire.Verdict) bool {
	c, handle := l.conn, l.handle
	// A remembered verdict can go to another broker than the one that delivered its job.
	if c != nil && v.Reason != "" && !slices.Contains(c.features, "details") {
		v.Reason, _, _ = strings.Cut(v.Reason, detailsSeparator)
	}
	if c != nil && l.inDoubt && v.Flags&wire.Keep == 0 {
		// The broker rejects this if the commit was applied, which needs no warning.
		return c.send(func(b []byte, req uint32) []byte {
			return wire.AppendSettle(b, req, v, handle)
		}, func(r reply) bool { return r.count == 0 })
	}
	if c == nil || v.Flags&wire.Keep == 0 {
		return c != nil && c.settle(v, handle)
	}
	return c.send(func(b []byte, req uint32) []byte {
		return wire.AppendSettle(b, req, v, handle)
	}, func(r reply) bool {
		// An older broker does not know the flag, and a plain reject could discard the message.
		if r.err != nil {
			c.settle(classify(int(l.Attempt), errors.New(v.Reason), nil), handle)
		}
		return true
	})
}

// sync repeats one ack with the sync flag. That has no effect, but its reply covers all acks.
func (w *worker) sync(c *conn) {
	count := len(w.unsynced)
	w.syncing = c
	c.send(func(b []byte, req uint32) []byte {
		v := wire.Verdict{Action: wire.Ack, Flags: wire.Synced}
		return wire.AppendSettle(b, req, v, w.unsynced[0])
	}, func(r reply) bool {
		if r.count == 0 && !isLost(r.err) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.unsynced = slices.Delete(w.unsynced, 0, count)
			time.AfterFunc(syncPause, func() { w.syncAgain(c) })
		}
		return r.count == 0
	})
}

func (w *worker) syncAgain(c *conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.syncing != c {
		return
	}
	if w.syncing = nil; len(w.unsynced) > 0 {
		w.sync(c)
	}
}

func (w *worker) remember(handle wire.Handle, v wire.Verdict) {
	if len(w.remembered) < outcomesMax {
		w.remembered[idOf(handle)] = outcome{v, time.Now(), handle}
	}
}

// rememberUnsynced runs after a connection has ended.
func (w *worker) rememberUnsynced() {
	maps.DeleteFunc(w.remembered, func(_ MessageID, o outcome) bool { return w.hasExpired(o) })
	for _, handle := range w.unsynced {
		w.remember(handle, ack)
	}
	w.unsynced, w.syncing = nil, nil
}

func (w *worker) hasExpired(o outcome) bool {
	return min(time.Since(o.at), time.Since(w.connectedAt)) > w.lease
}

// repeat applies a remembered verdict to a redelivery, and reports whether there was one.
func (w *worker) repeat(l *lease) bool {
	o, ok := w.remembered[idOf(l.handle)]
	if delete(w.remembered, idOf(l.handle)); !ok || w.hasExpired(o) {
		return false
	}
	w.conclude(l, o.verdict)
	return true
}
