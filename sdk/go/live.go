package courant

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"example.com/courant/internal/wire"
)

// The limits for the unread messages of a live subscription.
const (
	liveCountMax = 4096
	liveBytesMax = 64 << 20
)

// liveEntry is the untyped part of a live subscription.
type liveEntry struct {
	request wire.Subscription
	// deliver runs on the connection's reader.
	deliver func(*wire.Delivery)
	// patience is how long the subscription is retried if the broker rejects it after it has worked.
	patience time.Duration
	// ready is closed when the broker first accepts the subscription.
	ready chan struct{}
	// life ends with the subscription.
	life context.Context
	end  context.CancelCauseFunc

	// The set's lock guards these fields.

	// conn is the connection on which the subscription was last sent.
	conn       *conn
	hasWorked  bool
	rejectedAt time.Time
	// revoked is the reason why the broker ended a subscription that is being retried.
	revoked error
}

// A liveSet holds the live subscriptions of a client, and restores them on each new connection.
type liveSet struct {
	mu      sync.Mutex
	conn    *conn
	entries map[uint32]*liveEntry
	last    uint32
}

func (s *liveSet) restore(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn = c
	for _, e := range s.entries {
		s.send(e)
	}
}

func (s *liveSet) endAll(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.entries {
		e.end(cmp.Or(e.revoked, err))
	}
}

func (s *liveSet) send(e *liveEntry) {
	c := s.conn
	if e.conn = c; c == nil {
		return
	}
	c.send(func(b []byte, req uint32) []byte {
		return wire.AppendSubscribe(b, req, e.request)
	}, func(r reply) bool {
		if !isLost(r.err) {
			s.subscribed(e, c, r.err)
		}
		return true
	})
}

// subscribed applies the broker's response, and repeats a rejected subscription as a worker does.
func (s *liveSet) subscribed(e *liveEntry, c *conn, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		if !e.hasWorked {
			close(e.ready)
		}
		e.hasWorked, e.rejectedAt, e.revoked = true, time.Time{}, nil
		return
	}
	if e.rejectedAt.IsZero() {
		e.rejectedAt = time.Now()
	}
	if !e.hasWorked || time.Since(e.rejectedAt) >= e.patience {
		e.end(cmp.Or(e.revoked, err))
		return
	}
	c.settings.log.Warn("courant: cannot restore a live subscription yet", "error", err)
	time.AfterFunc(time.Second, func() { s.resend(e, c, nil) })
}

// resend subscribes again, unless the subscription has ended or has moved to another connection.
func (s *liveSet) resend(e *liveEntry, c *conn, revoked error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.conn == c && e.life.Err() == nil {
		e.revoked = cmp.Or(revoked, e.revoked)
		s.send(e)
	}
}

func (s *liveSet) remove(e *liveEntry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.entries, e.request.Number)
	if e.conn != nil {
		e.conn.send(func(b []byte, req uint32) []byte {
			return wire.AppendUnsubscribe(b, req, e.request.Number)
		}, nil)
	}
}

func (s *liveSet) find(number uint32) *liveEntry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.entries[number]
}

func (s *liveSet) receive(c *conn, frame byte, body []byte) error {
	switch frame {
	case wire.FrameLive, wire.FrameLiveWithMore:
		number, d, err := wire.ParseLive(frame, body)
		if e := s.find(number); e != nil && err == nil {
			e.deliver(&d)
		}
		return err
	case wire.FrameCancel:
		number, reason, err := wire.ParseCancel(body)
		switch e := s.find(number); {
		case e == nil:
		case reason == "not_allowed" && e.patience > 0:
			s.resend(e, c, canceled(reason))
		default:
			e.end(canceled(reason))
		}
		return err
	}
	return nil
}

// listen starts a live subscription, and waits until the broker has accepted it.
func (c *Client) listen(
	ctx context.Context, from wire.Destination, patience time.Duration, deliver func(*wire.Delivery),
) (*liveEntry, error) {
	e := &liveEntry{deliver: deliver, patience: patience, ready: make(chan struct{})}
	e.life, e.end = context.WithCancelCause(c.link.life)
	s := &c.live
	s.mu.Lock()
	s.last++
	e.request = wire.Subscription{Number: s.last, Flags: wire.Live, From: from}
	s.entries[s.last] = e
	s.send(e)
	s.mu.Unlock()
	c.link.demand()
	context.AfterFunc(e.life, func() { s.remove(e) })

	ctx, cancel := c.limit(ctx)
	defer cancel()
	select {
	case <-e.ready:
		return e, nil
	case <-ctx.Done():
		e.end(c.link.explain(ctx.Err()))
	case <-e.life.Done():
	}
	return nil, context.Cause(e.life)
}

// A Subscription receives the messages of a topic or exchange live: at most once, without acks,
// and only while the client is connected. It holds up to 4,096 unread messages or 64 MiB, and
// drops new messages beyond that.
type Subscription[T any] struct {
	client         *Client
	entry          *liveEntry
	inbox          chan *wire.Delivery
	bytes, dropped atomic.Int64
}

// Subscribe starts a live subscription to a topic, a pattern such as "topic:sensors.*", or an
// exchange. The context limits only this call. To receive every message, use [Work] instead.
func Subscribe[T any](ctx context.Context, c *Client, from string) (*Subscription[T], error) {
	return SubscribeKey[T](ctx, c, from, "")
}

// SubscribeKey is like [Subscribe], with a binding key that selects the messages of an exchange.
func SubscribeKey[T any](
	ctx context.Context, c *Client, from, key string,
) (*Subscription[T], error) {
	source, err := parseDestination(from, key)
	if err != nil {
		return nil, err
	}
	if source.Type == wire.Queue {
		return nil, invalid("source %q: a queue has no live subscriptions, so use Work", from)
	}
	s := &Subscription[T]{client: c, inbox: make(chan *wire.Delivery, liveCountMax)}
	s.entry, err = c.listen(ctx, source, c.link.dialer.loginPatience(), func(d *wire.Delivery) {
		if size := int64(len(d.Payload)); s.bytes.Load()+size <= liveBytesMax {
			select {
			case s.inbox <- d:
				s.bytes.Add(size)
				return
			default:
			}
		}
		s.dropped.Add(1)
	})
	if err != nil {
		return nil, fmt.Errorf("cannot subscribe to %s: %w", from, err)
	}
	return s, nil
}

// Next waits for a message. After an error that matches [ErrDecode], it returns the message without
// its Data, and the subscription continues. After the subscription has ended, it returns the unread
// messages and then the reason.
func (s *Subscription[T]) Next(ctx context.Context) (*Message[T], error) {
	var d *wire.Delivery
	select {
	case d = <-s.inbox:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-s.entry.life.Done():
		select {
		case d = <-s.inbox:
		default:
			return nil, context.Cause(s.entry.life)
		}
	}
	s.bytes.Add(-int64(len(d.Payload)))
	return newMessage[T](s.client, d)
}

// All iterates over the results of [Subscription.Next]. It stops after any error other than
// [ErrDecode].
func (s *Subscription[T]) All(ctx context.Context) iter.Seq2[*Message[T], error] {
	return func(yield func(*Message[T], error) bool) {
		for {
			m, err := s.Next(ctx)
			if !yield(m, err) || err != nil && !errors.Is(err, ErrDecode) {
				return
			}
		}
	}
}

// Dropped returns the number of messages that the client dropped because too many were unread.
func (s *Subscription[T]) Dropped() int64 { return s.dropped.Load() }

// Close ends the subscription.
func (s *Subscription[T]) Close() { s.entry.end(ErrClosed) }
