package courant

import (
	"context"
	"fmt"
	"sync"
	"time"

	"example.com/courant/internal/wire"
)

// A link keeps one connection open, and publishes the messages of its sender over it. It ends when
// it is closed, or when the broker rejects its login.
type link struct {
	dialer dialer
	sender *sender
	// restore runs for each new connection, before anything else uses it.
	restore func(*conn)
	stop    context.CancelFunc
	// life ends after the link, with the reason as its cause.
	life context.Context
	end  context.CancelCauseFunc

	mu   sync.Mutex
	conn *conn
	// changed is closed and replaced when conn or err changes.
	changed chan struct{}
	// problem is the reason why there is no connection, and err the reason why the link ended.
	problem, err error
}

func newLink(s *settings, out *sender, receive receiver, restore func(*conn)) *link {
	d := dialer{settings: s, idle: defaultLease}
	d.receive = func(c *conn, frame byte, body []byte) error {
		if frame == wire.FrameUnblocked {
			out.resume()
		}
		return receive(c, frame, body)
	}
	l := &link{dialer: d, sender: out, restore: restore, changed: make(chan struct{})}
	l.life, l.end = context.WithCancelCause(context.Background())
	return l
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
		l.sender.close(err)
		l.end(err)
	}()
}

func (l *link) run(ctx context.Context, c *conn) (err error) {
	for brief := 0; ; c = nil {
		if c == nil {
			c, err = l.dialer.redial(ctx, func(problem error) { l.set(nil, problem, nil) })
			if err != nil {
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
	for {
		l.mu.Lock()
		c, err, changed := l.conn, l.err, l.changed
		l.mu.Unlock()
		if err != nil || c != nil && c != stale {
			return c, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, l.explain(ctx.Err())
		}
	}
}

func (l *link) close() {
	l.stop()
	<-l.life.Done()
}
