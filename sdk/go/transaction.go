package courant

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"example.com/courant/internal/wire"
)

// commitPause is the time before a rejected commit is sent again.
const commitPause = 500 * time.Millisecond

// A Transaction collects publishes and acks, which the broker applies atomically. Nothing is sent
// before Commit, so there is nothing to roll back. It is not safe for concurrent use.
type Transaction struct {
	client   *Client
	messages []*outgoing
	leases   []*lease
	// err is the first error, which also fails Commit.
	err error
	// storesResult is set by Complete. It retries, so a lost connection does not end the leases.
	storesResult bool
}

// Delivered is any [*Message].
type Delivered interface{ held() *lease }

func (m *Message[T]) held() *lease { return m.lease }

// Begin starts a transaction. It can hold 10,000 operations and 16 MiB.
func (c *Client) Begin() *Transaction { return &Transaction{client: c} }

// Publish adds a message. If the message is invalid, Commit returns the error.
func (t *Transaction) Publish(ctx context.Context, to string, value any, options ...PublishOption) {
	if t.err != nil {
		return
	}
	var m *outgoing
	if m, t.err = t.client.prepare(ctx, to, value, options); t.err == nil {
		t.messages = append(t.messages, m)
	}
}

// Ack adds the ack of a message that a handler is processing. The commit fails if its lease has
// been lost. After a commit, the handler's result no longer affects the message.
func (t *Transaction) Ack(m Delivered) {
	l := m.held()
	switch {
	case t.err != nil:
	case l == nil:
		t.err = invalid("ack: the message does not come from a worker")
	case len(t.leases) > 0 && t.leases[0].worker != l.worker:
		t.err = invalid("ack: the messages of a transaction must come from the same worker")
	default:
		t.leases = append(t.leases, l)
	}
}

// Commit applies all operations or none, and returns once they are on disk. If the connection is
// lost before the reply, the error matches [ErrOutcomeUnknown].
//
// It waits during an alarm, as [Client.Publish] does. With an ack, the client's [Timeout] does not
// limit that wait, and Commit also waits that long for a full queue.
func (t *Transaction) Commit(ctx context.Context) error {
	err := t.err
	if err == nil && len(t.messages)+len(t.leases) > 0 {
		err = t.sendPatiently(ctx)
	}
	for _, m := range t.messages {
		if m.endSpan != nil {
			m.endSpan(err)
		}
	}
	t.messages, t.leases, t.err = nil, nil, fmt.Errorf("the transaction is %w", ErrClosed)
	if err != nil {
		return fmt.Errorf("cannot commit: %w", err)
	}
	return nil
}

// sendPatiently repeats the commit while the broker cannot take it.
func (t *Transaction) sendPatiently(ctx context.Context) error {
	for _, l := range t.leases {
		if err := l.outputs.wait(ctx, false); err != nil {
			return err
		}
	}
	limited, cancel := t.client.limit(ctx)
	defer cancel()
	for {
		err := t.send(ctx)
		if isLost(err) || !isAlarm(err) && (!isFull(err) || len(t.leases) == 0) {
			return err
		}
		patience := limited
		if isAlarm(err) && len(t.leases) > 0 {
			patience = ctx
		}
		isOver := func(l *lease) bool { return !l.keepWaiting(err) }
		if slices.ContainsFunc(t.leases, isOver) || !sleep(patience, commitPause) {
			return err
		}
	}
}

func (t *Transaction) send(ctx context.Context) (err error) {
	var frames []byte
	var queue string
	if len(t.leases) == 0 {
		queue = t.client.link.present().named(t.client.jobQueue(ctx))
	}
	for _, m := range t.messages {
		head := wire.BeginOutput(frames, 0, m.flags, m.to, queue)
		frames, queue = wire.End(append(head, m.data...), len(frames)), ""
	}
	ctx, cancel := t.client.limit(ctx)
	defer cancel()
	var c *conn
	if len(t.leases) > 0 {
		defer func() { t.endAcks(err) }()
		if c, frames, err = t.appendAcks(ctx, frames); err != nil {
			return err
		}
	}
	if len(frames)+4 > wire.ClientFrameMax {
		return invalid("transaction: it has %d bytes, and the limit is 16 MiB", len(frames))
	}
	encode := func(b []byte, req uint32) []byte { return wire.AppendCommit(b, req, frames) }
	if c == nil {
		_, err = t.client.call(ctx, false, encode)
		return err
	}
	if _, err = c.call(ctx, encode); isLost(err) && !errors.Is(err, ErrOutcomeUnknown) {
		return fmt.Errorf("%w: %w", ErrLeaseLost, err)
	}
	return err
}

// appendAcks returns the connection that can ack the messages. After a lost connection, it waits
// for their redeliveries.
func (t *Transaction) appendAcks(ctx context.Context, frames []byte) (*conn, []byte, error) {
	w := t.leases[0].worker
	isDetached := func(l *lease) bool { return l.conn == nil || l.conn != w.conn }
	isOver := func(l *lease) bool { return l.void || l.released && isDetached(l) }
	w.mu.Lock()
	defer w.mu.Unlock()
	for !slices.ContainsFunc(t.leases, isOver) {
		if !slices.ContainsFunc(t.leases, isDetached) {
			for _, l := range t.leases {
				// An extension that follows the commit would fail, and look like a lost lease.
				l.committing = true
				frames = wire.AppendSettle(frames, 0, ack, l.handle)
			}
			return w.conn, frames, nil
		}
		w.mu.Unlock()
		waited := sleep(ctx, 20*time.Millisecond)
		if w.mu.Lock(); !waited {
			return nil, nil, fmt.Errorf("%w: %w", ErrLeaseLost, ctx.Err())
		}
	}
	return nil, nil, ErrLeaseLost
}

// endAcks returns the leases to the worker if the commit has failed.
func (t *Transaction) endAcks(err error) {
	w := t.leases[0].worker
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, l := range t.leases {
		l.acked = l.acked || err == nil
		if errors.Is(err, ErrOutcomeUnknown) {
			l.inDoubt, l.resultInDoubt = true, l.resultInDoubt || t.storesResult
		}
		// A redelivery then shows that the transaction was not applied, so the job must run again.
		if l.committing = l.acked; !t.storesResult && (isLost(err) || errors.Is(err, ErrLeaseLost)) {
			l.void = true
			l.release(ErrLeaseLost)
		}
	}
}
