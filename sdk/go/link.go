package courant

import (
	"context"
	"fmt"
	"sync"
	"time"

	"example.com/courant/internal/wire"
)

// A link keeps one connection open, and publishes the messages of its sender over it. If the broker
// keeps rejecting its login, it fails the calls that are waiting, and tries again for the next.
type link struct {
	dialer dialer
	sender *sender
	// restore runs for each new connection, before anything else uses it.
	restore func(*conn)
	// rejected runs when the link gives up on a login.
	rejected func(error)
	stop     context.CancelFunc
	// life ends after the link, with the reason as its cause.
	life context.Context
	end  context.CancelCauseFunc

	mu   sync.Mutex
	conn *conn
	// changed is closed and replaced when conn or err changes.
	changed chan struct{}
	// problem is the reason why there is no connection, and err the reason why the link ended.
	problem, err error
	// rejection points to the error with which the link last gave up.
	rejection *error
}

func newLink(s *settings, out *sender, receive receiver, restore func(*conn)) *link {
	d := dialer{settings: s, idle: defaultLease}
	d.receive = func(c *conn, frame byte, body []byte) error {
		switch frame {
		case wire.FrameBlocked:
			c.blocked.Store(true)
		case wire.FrameUnblocked:
			c.blocked.Store(false)
			out.resume()
		}
		return receive(c, frame, body)
	}
	l := &link{dialer: d, sender: out, restore: restore, changed: make(chan struct{})}
	l.life, l.end = context.WithCancelCause(context.Background())
	return l
}

// present returns the connection, or nil if there is none.
func (l *link) present() *conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.conn
}

// isObstructed reports whether the connection is blocked or down. A first dial does not count.
func (l *link) isObstructed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.problem != nil && l.err == nil || l.conn != nil && l.conn.blocked.Load()
}

// start runs the link in the background, beginning with c unless that is nil.
func (l *link) start(ctx context.Context, c *conn) {
	ctx, l.stop = context.WithCancel(ctx)
	go func() {
		err := l.run(ctx, c)
		if ctx.Err() != nil {
			err = ErrClosed
		}
		l.set(nil, err, err)
		l.sender.failAll(err, err)
		l.end(err)
	}()
}

func (l *link) run(ctx context.Context, c *conn) (err error) {
	var lost *conn
	for brief := 0; ; lost, c = c, nil {
		if c == nil {
			if c, err = l.redial(ctx, lost); err != nil {
				return err
			}
		}
		l.restore(c)
		l.set(c, nil, nil)
		opened := time.Now()
		l.sender.serve(ctx, c)
		c.quit()
		<-c.done
		if ctx.Err() != nil {
			return ctx.Err()
		}
		l.set(nil, c.err, nil)
		l.dialer.log.Warn("courant: reconnecting", "error", c.err)
		// Connections that keep ending at once are retried less and less often.
		if brief++; time.Since(opened) > time.Second {
			brief = 0
		}
		sleep(ctx, reconnectDelay(brief))
	}
}

// redial returns an error only if ctx ends.
func (l *link) redial(ctx context.Context, lost *conn) (*conn, error) {
	for patience := l.dialer.loginPatience(); ; patience = 0 {
		report := func(problem error) { l.set(nil, problem, nil) }
		c, err := l.dialer.redial(ctx, lost, patience, report)
		if !isPermanent(err) {
			return c, err
		}
		l.giveUp(err)
		// The pause limits how often a busy application makes the broker check a password.
		sleep(ctx, 100*time.Millisecond)
		select {
		case <-l.sender.wake:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (l *link) giveUp(err error) {
	select {
	case <-l.sender.wake: // That demand came from a call that fails below.
	default:
	}
	l.mu.Lock()
	l.rejection = &err
	l.mu.Unlock()
	l.set(nil, err, nil)
	if l.rejected != nil {
		l.rejected(err)
	}
	l.sender.failAll(err, nil)
}

// demand makes a link that has given up try to log in once more.
func (l *link) demand() { notify(l.sender.wake) }

func (l *link) set(c *conn, problem, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conn, l.problem, l.err = c, problem, err
	close(l.changed)
	l.changed = make(chan struct{})
}

// explain adds the reason why there is no connection to the error of a context.
func (l *link) explain(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.problem == nil {
		return err
	}
	return fmt.Errorf("%w while disconnected: %s", err, l.problem.Error())
}

// wait returns the current connection, once there is one other than stale.
func (l *link) wait(ctx context.Context, stale *conn) (*conn, error) {
	l.mu.Lock()
	earlier := l.rejection
	l.mu.Unlock()
	l.demand()
	for start := time.Now(); ; {
		l.mu.Lock()
		c, err, changed := l.conn, l.err, l.changed
		if c == nil && err == nil && l.rejection != earlier {
			err = *l.rejection
		}
		l.mu.Unlock()
		if err != nil || c != nil && c != stale {
			return c, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, l.explain(waitError(ctx, start))
		}
	}
}

func (l *link) close() {
	l.stop()
	<-l.life.Done()
}
