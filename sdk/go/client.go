package courant

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"sync"
	"time"
)

// A Client is a connection to a broker, which it restores after a failure. It is safe for
// concurrent use.
type Client struct {
	settings *settings
	link     *link
	live     liveSet
	replies  requester
	// resultPolls holds one value for each poll in flight. Blocked senders proceed in order.
	resultPolls chan struct{}
	// publishers has each open *Publisher as a key.
	publishers sync.Map
	// workers maps each running *worker to a channel that is closed when it has stopped.
	workers sync.Map
	// working ends when Close is called, which stops the workers.
	working  context.Context
	stopWork context.CancelFunc
	// listener is set if the broker opens the connections.
	listener *listener
	// life ends when the client is closed.
	life context.Context
	end  context.CancelFunc
}

// Connect connects to a broker. The URL has the form
//
//	courant://user:password@host1,host2:7530/namespace
//
// Only one host is required, each host has its own port, and the scheme courants selects TLS.
//
// If url is empty, Connect uses the environment variable COURANT_URL, or else COURANT_ADDR, or else
// the local broker. It then also reads COURANT_USER, COURANT_PASSWORD, COURANT_TOKEN,
// COURANT_NAMESPACE, COURANT_TLS and COURANT_CA, for what the options leave unset. With
// COURANT_URL, they add only a missing password, and the CA if TLS is already on.
//
// Connect tries the addresses in order, once each. It keeps trying only while a cluster has no
// leader or the broker cannot check logins. The context limits this call, and has no effect
// afterward.
func Connect(ctx context.Context, url string, options ...Option) (*Client, error) {
	s, err := newSettings(url, options)
	if err != nil {
		return nil, err
	}
	c := newClient(s)
	if err := c.connect(ctx); err != nil {
		return nil, err
	}
	return c, nil
}

func newClient(s *settings) *Client {
	c := &Client{settings: s, resultPolls: make(chan struct{}, resultPollsMax)}
	c.working, c.stopWork = context.WithCancel(context.Background())
	c.replies.setup = make(chan struct{}, 1)
	c.live.entries = map[uint32]*liveEntry{}
	c.link = newLink(s, newSender(clientPolicy), c.live.receive, c.live.restore)
	c.link.rejected = c.live.endAll
	return c
}

func (c *Client) connect(ctx context.Context) error {
	ctx, cancel := c.limit(ctx)
	defer cancel()
	first, err := c.link.dialer.dial(ctx, nil)
	for attempt := 1; isTransient(err) && sleep(ctx, reconnectDelay(attempt)); attempt++ {
		var latest error
		if first, latest = c.link.dialer.dial(ctx, nil); latest == nil || ctx.Err() == nil {
			err = latest
		}
	}
	if err != nil {
		return err
	}
	c.life, c.end = context.WithCancel(context.Background())
	c.link.start(c.life, first)
	return nil
}

// isTransient reports whether the first login is repeated after err.
func isTransient(err error) bool {
	return errors.Is(err, ErrNoLeader) || errors.Is(err, ErrLoginUnavailable)
}

// Close shuts the client's workers down, and waits for their handlers for up to [Grace]. It does
// not wait for them if a handler calls it directly. If a handler waits for another goroutine that
// calls Close, the two block each other until Grace ends, and for up to 2 seconds more.
//
// It then flushes the client's publishers for up to its [Timeout]. Messages that are still
// unconfirmed then are logged, and fail with [ErrClosed]. Finally, it closes the connection and
// ends the client's subscriptions.
func (c *Client) Close() error {
	c.stopWork()
	if !isInHandler() {
		for _, stopped := range c.workers.Range {
			<-stopped.(chan struct{})
		}
	}
	ctx, cancel := c.limit(c.life)
	defer cancel()
	for p := range c.publishers.Range {
		if err := p.(*Publisher).drain(ctx); err != nil {
			c.settings.log.Warn("courant: closing a publisher with its client", "error", err)
		}
	}
	c.end()
	c.link.close()
	if c.listener != nil {
		c.listener.cleaned.Do(c.listener.cleanUp)
	}
	return nil
}

// isInHandler reports whether a worker runs the calling goroutine. It inspects the stack, because
// Close has no context that could tell.
func isInHandler() bool {
	serve := runtime.FuncForPC(reflect.ValueOf((*worker).serve).Pointer()).Name()
	callers := make([]uintptr, 64)
	for runtime.Callers(0, callers) == len(callers) {
		callers = make([]uintptr, 2*len(callers))
	}
	for frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)]); ; {
		if frame, more := frames.Next(); frame.Function == serve || !more {
			return frame.Function == serve
		}
	}
}

// handlerDeadlineKey is the context key of the [time.Time] at which a handler times out.
type handlerDeadlineKey struct{}

// limit applies the client's timeout to a context that has no deadline other than its handler's.
// That includes one derived with a later deadline, which [context.WithDeadline] discards.
func (c *Client) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		handler, inHandler := ctx.Value(handlerDeadlineKey{}).(time.Time)
		if !inHandler || !handler.Equal(deadline) {
			return ctx, func() {}
		}
	}
	return context.WithTimeout(ctx, c.settings.timeout)
}

// call sends a request once there is a connection. If the connection ends before the reply, it
// repeats the request only if that is safe.
func (c *Client) call(ctx context.Context, repeatable bool, encode encoder) ([]byte, error) {
	ctx, cancel := c.limit(ctx)
	defer cancel()
	for current := (*conn)(nil); ; {
		var err error
		if current, err = c.link.wait(ctx, current); err != nil {
			return nil, err
		}
		body, err := current.call(ctx, encode)
		if !isLost(err) || !repeatable && errors.Is(err, ErrOutcomeUnknown) {
			return body, err
		}
	}
}

// Publish sends a message and waits for its confirm. By default, the message is then on disk.
// Concurrent calls share frames and disk syncs.
//
// Until ctx ends, Publish resends the message after a lost connection, and waits for a broker that
// is low on memory or disk space. The error is a [*PublishError], unless the message is invalid.
func (c *Client) Publish(
	ctx context.Context, to string, value any, options ...PublishOption,
) (Confirm, error) {
	m, err := c.prepare(ctx, to, value, options)
	if err != nil {
		return Confirm{}, err
	}
	if err := ctx.Err(); err != nil {
		return Confirm{}, m.end(err)
	}
	ctx, cancel := c.limit(ctx)
	defer cancel()
	done, start := make(chan struct{}), time.Now()
	m.finish = func(*outgoing) { close(done) }
	m.jobQueue = c.jobQueue(ctx)
	c.link.sender.add(m)
	select {
	case <-done:
	case <-ctx.Done():
		cause := fmt.Errorf("no confirm: %w", c.link.explain(waitError(ctx, start)))
		c.link.sender.cancel(m, cause)
		<-done
	}
	return m.confirm, m.end(m.err)
}
