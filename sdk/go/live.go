package courant

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"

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
	// conn is the connection on which the subscription was last sent. The set's lock guards it.
	conn *conn
	// ready is closed when the broker first accepts the subscription.
	ready chan struct{}
	once  sync.Once
	// life ends with the subscription.
	life context.Context
	end  context.CancelCauseFunc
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
		e.end(err)
	}
}

func (s *liveSet) send(e *liveEntry) {
	if e.conn = s.conn; e.conn == nil {
		return
	}
	e.conn.send(func(b []byte, req uint32) []byte {
		return wire.AppendSubscribe(b, req, e.request)
	}, func(r reply) bool {
		if r.err == nil {
			e.once.Do(func() { close(e.ready) })
		} else if !isLost(r.err) {
			e.end(r.err)
		}
		return true
	})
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

func (s *liveSet) receive(_ *conn, frame byte, body []byte) error {
	switch frame {
	case wire.FrameLive, wire.FrameLiveWithMore:
		number, d, err := wire.ParseLive(frame, body)
		if e := s.find(number); e != nil && err == nil {
			e.deliver(&d)
		}
		return err
	case wire.FrameCancel:
		number, reason, err := wire.ParseCancel(body)
		if e := s.find(number); e != nil {
			e.end(canceled(reason))
		}
		return err
	}
	return nil
}

// listen starts a live subscription, and waits until the broker has accepted it.
func (c *Client) listen(
	ctx context.Context, from wire.Destination, deliver func(*wire.Delivery),
) (*liveEntry, error) {
	e := &liveEntry{deliver: deliver, ready: make(chan struct{})}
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
	s.entry, err = c.listen(ctx, source, func(d *wire.Delivery) {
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
