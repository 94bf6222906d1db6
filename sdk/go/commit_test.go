package courant_test

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"example.com/courant"
	"example.com/courant/couranttest"
)

const heldValue = "held by the proxy"

// A commitProxy stalls each connection that sends heldValue.
type commitProxy struct {
	// held receives a value when a connection stalls.
	held chan struct{}
	// forward ends the stall. If it is false, the proxy closes the connection.
	forward chan bool
	// polls counts the requests for a result.
	polls *atomic.Int32
	// forwardsAtDeclare ends the stall when another connection declares a queue.
	forwardsAtDeclare *atomic.Bool
}

func connectByProxy(
	ctx context.Context, t *testing.T, broker *couranttest.Broker, options ...courant.Option,
) (*courant.Client, commitProxy) {
	target, err := url.Parse(broker.URL)
	check(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	p := commitProxy{make(chan struct{}, 1), make(chan bool, 1), new(atomic.Int32), new(atomic.Bool)}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go p.serve(client, target.Host)
		}
	}()
	options = append([]courant.Option{silent}, options...)
	c, err := courant.Connect(ctx, "courant://"+listener.Addr().String(), options...)
	check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c, p
}

func (p commitProxy) serve(client net.Conn, address string) {
	defer func() { _ = client.Close() }()
	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer func() { _ = server.Close() }()
	go func() { _, _ = io.Copy(client, server) }()
	for buffer, n := make([]byte, 1<<16), 0; err == nil; {
		if n, err = client.Read(buffer); bytes.Contains(buffer[:n], []byte(heldValue)) {
			if p.held <- struct{}{}; !<-p.forward {
				return
			}
		}
		if bytes.Contains(buffer[:n], []byte("declare_queue")) && p.forwardsAtDeclare.Swap(false) {
			p.forward <- true
		}
		p.polls.Add(int32(bytes.Count(buffer[:n], []byte(`"result":true`))))
		_, _ = server.Write(buffer[:n])
	}
}

// untilHeld returns a context that ends while the commit is in flight, as after a timeout.
func (p commitProxy) untilHeld(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	go func() { <-p.held; cancel() }()
	return ctx
}

func TestASlowCommitDoesNotCancelItsHandler(t *testing.T) {
	ctx, broker, direct := start(t)
	c, p := connectByProxy(ctx, t, broker)
	publishJob(ctx, t, direct)
	runJob(ctx, t, c, "q", func(ctx context.Context, m *text) error {
		expectError(t, m.Complete(p.untilHeld(ctx), heldValue), courant.ErrOutcomeUnknown)
		expectError(t, context.Cause(ctx), nil)
		p.forward <- true
		return nil
	})
}

func TestASecondCompleteResolvesASlowCommit(t *testing.T) {
	for _, want := range []string{heldValue, "second"} {
		t.Run(want, func(t *testing.T) {
			ctx, broker, direct := start(t)
			c, p := connectByProxy(ctx, t, broker)
			id := publishJob(ctx, t, direct)
			runJob(ctx, t, c, "q", func(ctx context.Context, m *text) error {
				ended := p.untilHeld(ctx)
				expectError(t, m.Complete(ended, heldValue), courant.ErrOutcomeUnknown)
				expectError(t, m.Complete(ended, "unsent"), courant.ErrOutcomeUnknown)
				if p.forward <- want == heldValue; want == heldValue {
					expectError(t, errorOf(courant.Result[string](ctx, direct, id)), nil)
				}
				expectError(t, m.Complete(ctx, "second"), nil)
				return nil
			})
			result, err := courant.Result[string](ctx, direct, id)
			if check(t, err); result.Data != want {
				t.Errorf("got %q", result.Data)
			}
		})
	}
}

func TestAJobRunsAgainIfItsHandlerIgnoresALostSlowCommit(t *testing.T) {
	for _, call := range []string{"Complete", "Commit"} {
		t.Run(call, func(t *testing.T) {
			ctx, broker, direct := start(t)
			c, p := connectByProxy(ctx, t, broker)
			id := publishJob(ctx, t, direct)
			var runs atomic.Int32
			workInBackground(ctx, t, c, func(ctx context.Context, m *text) error {
				switch {
				case runs.Add(1) > 1:
					return echo(ctx, m)
				case call == "Complete":
					expectError(t, m.Complete(p.untilHeld(ctx), heldValue), courant.ErrOutcomeUnknown)
				default:
					tx := c.Begin()
					tx.Publish(ctx, "queue:next", heldValue)
					tx.Ack(m)
					expectError(t, tx.Commit(p.untilHeld(ctx)), courant.ErrOutcomeUnknown)
				}
				p.forward <- false
				return nil
			})
			check(t, errorOf(courant.Result[string](ctx, direct, id)))
		})
	}
}

func TestASecondCommitWaitsBehindASlowOne(t *testing.T) {
	ctx, broker, direct := start(t)
	c, p := connectByProxy(ctx, t, broker)
	id := publishJob(ctx, t, direct)
	runJob(ctx, t, c, "q", func(ctx context.Context, m *text) error {
		expectError(t, m.Complete(p.untilHeld(ctx), heldValue), courant.ErrOutcomeUnknown)
		// Complete declares the results queue after it has found the job, and before it commits.
		p.forwardsAtDeclare.Store(true)
		expectError(t, m.Complete(ctx, "second"), nil)
		return nil
	})
	result, err := courant.Result[string](ctx, direct, id)
	if check(t, err); result.Data != heldValue {
		t.Errorf("got %q", result.Data)
	}
}

type forbiddenLog struct{ t *testing.T }

func (l forbiddenLog) Write(line []byte) (int, error) {
	l.t.Errorf("logged %s", line)
	return len(line), nil
}

func TestIgnoringAnAppliedSlowCommitLogsNothing(t *testing.T) {
	ctx, broker, direct := start(t)
	log := slog.New(slog.NewTextHandler(forbiddenLog{t}, nil))
	c, p := connectByProxy(ctx, t, broker, courant.WithLogger(log))
	publishJob(ctx, t, direct)
	runJob(ctx, t, c, "q", func(ctx context.Context, m *text) error {
		expectError(t, m.Complete(p.untilHeld(ctx), heldValue), courant.ErrOutcomeUnknown)
		p.forward <- true
		return nil
	})
}

func TestAtMostFourResultPollsAreInFlight(t *testing.T) {
	ctx, broker, direct := start(t)
	c, p := connectByProxy(ctx, t, broker)
	id := publishJob(ctx, t, direct)
	runJob(ctx, t, direct, "q", echo)
	expectError(t, errorOf(c.Publish(p.untilHeld(ctx), "queue:q", heldValue)), context.Canceled)
	for range 12 {
		short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
		expectError(t, errorOf(courant.Result[string](short, c, id)), context.DeadlineExceeded)
		cancel()
	}
	p.forward <- true
	check(t, errorOf(courant.Result[string](ctx, c, id)))
	if stalled := p.polls.Load() - 1; stalled > 4 {
		t.Errorf("sent %d polls without a reply", stalled)
	}
}
