package courant_test

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"

	"example.com/courant"
	"example.com/courant/couranttest"
)

type brokenError struct{ cause error }

func (e *brokenError) Error() string { return e.cause.Error() }

func TestAMisbehavingHandlerFailsItsAttempt(t *testing.T) {
	for name, misbehave := range map[string]func() error{
		"nil pointer":     func() error { return (*brokenError)(nil) },
		"nil snooze":      func() error { return (*courant.SnoozeError)(nil) },
		"nil reject":      func() error { return (*courant.RejectError)(nil) },
		"Goexit":          func() error { runtime.Goexit(); return nil },
		"negative snooze": func() error { return courant.Snooze(-time.Second) },
		"endless snooze":  func() error { return courant.Snooze(1<<63 - 1) },
	} {
		t.Run(name, func(t *testing.T) {
			ctx, _, c := start(t)
			check(t,
				c.DeclareQueue(ctx, "q", courant.QueueSettings{RetryDelay: time.Millisecond}),
				errorOf(c.Publish(ctx, "queue:q", "job")),
			)
			working, stop := context.WithCancel(ctx)
			defer stop()
			check(t, courant.Work(working, c, "queue:q", func(_ context.Context, m *text) error {
				if m.Attempt == 1 {
					return misbehave()
				}
				stop()
				return nil
			}), ctx.Err())
		})
	}
}

func TestAHandlerThatIgnoresItsTimeoutFailsItsAttempt(t *testing.T) {
	ctx, _, c := start(t)
	check(t,
		c.DeclareQueue(ctx, "q", courant.QueueSettings{RetryDelay: time.Millisecond}),
		errorOf(c.Publish(ctx, "queue:q", "job")),
	)
	working, stop := context.WithCancel(ctx)
	defer stop()
	check(t, courant.Work(working, c, "queue:q", func(_ context.Context, m *text) error {
		if m.Attempt > 1 {
			stop()
		}
		<-working.Done()
		return nil
	}, courant.Concurrency(2), courant.HandlerTimeout(100*time.Millisecond),
		courant.Lease(2*time.Second)), ctx.Err())
}

func TestADeletedQueueIsReportedInTheTermsOfTheSDK(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	c := couranttest.Start(t).Connect(
		courant.DeclareOnUse(false), courant.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	check(t, c.DeclareQueue(ctx, "q", courant.QueueSettings{}), errorOf(c.Publish(ctx, "queue:q", "")))
	err := courant.Work(ctx, c, "queue:q", func(handling context.Context, _ *text) error {
		deleted := c.Delete(ctx, "queue:q")
		<-handling.Done()
		return deleted
	})
	if !errors.Is(err, courant.ErrNoSuchQueue) || !strings.Contains(err.Error(), "DeclareQueue") {
		t.Errorf("got %v", err)
	}
	if got := log.String(); !strings.Contains(got, "was deleted") ||
		strings.Contains(got, "connection") {
		t.Errorf("logged %s", got)
	}
}

func TestClosingTheClientWaitsForItsHandlers(t *testing.T) {
	ctx, broker, c := start(t)
	check(t, errorOf(c.Publish(ctx, "queue:q", "job")))
	started, published := make(chan struct{}), make(chan error, 1)
	observer := broker.Connect()
	go func() {
		_ = courant.Work(ctx, c, "queue:q", func(handling context.Context, _ *text) error {
			close(started)
			for subscribed := true; subscribed && ctx.Err() == nil; {
				subscribed = false
				for range observer.Consumers(ctx) {
					subscribed = true
				}
			}
			published <- errorOf(c.Publish(handling, "queue:results", "done"))
			return nil
		})
	}()
	<-started
	check(t, c.Close())
	if len(published) == 0 {
		t.Fatal("Close returned before the handler")
	}
	queue, err := observer.Queue(ctx, "q")
	if check(t, err, <-published); queue.Ready+queue.Unacked != 0 {
		t.Errorf("got %+v", queue)
	}
}

func TestAHandlerCanCloseItsClient(t *testing.T) {
	ctx, _, c := start(t)
	check(t, errorOf(c.Publish(ctx, "queue:q", "job")))
	var closeAt func(depth int) error
	closeAt = func(depth int) error {
		if depth == 0 {
			return c.Close()
		}
		return closeAt(depth - 1)
	}
	err := courant.Work(ctx, c, "queue:q", func(context.Context, *text) error { return closeAt(200) },
		courant.Grace(time.Minute))
	if !errors.Is(err, courant.ErrClosed) || ctx.Err() != nil {
		t.Errorf("got %v and %v", err, ctx.Err())
	}
}

// handleOne runs a worker for one job, and returns after its handler has.
func handleOne(
	ctx context.Context, t *testing.T, c *courant.Client,
	handle func(handling context.Context, stop func()), options ...courant.WorkOption,
) {
	t.Helper()
	check(t, errorOf(c.Publish(ctx, "queue:q", "job")))
	working, stop := context.WithCancel(ctx)
	defer stop()
	returned := make(chan struct{})
	check(t, courant.Work(working, c, "queue:q", func(handling context.Context, _ *text) error {
		defer close(returned)
		defer stop()
		handle(handling, stop)
		return nil
	}, options...))
	<-returned
}

func TestTheHandlerTimeoutIsADeadline(t *testing.T) {
	ctx, _, c := start(t)
	handleOne(ctx, t, c, func(handling context.Context, _ func()) {
		child, cancel := context.WithCancel(handling)
		defer cancel()
		<-child.Done()
		_, ok := child.Deadline()
		if cause := context.Cause(child); !ok || !errors.Is(cause, courant.ErrHandlerTimeout) ||
			!errors.Is(child.Err(), context.DeadlineExceeded) {
			t.Errorf("got %v, %v and %v", ok, child.Err(), cause)
		}
	}, courant.HandlerTimeout(50*time.Millisecond))
}

func TestTheClientTimeoutAppliesInAHandler(t *testing.T) {
	ctx, broker, c := start(t, courant.Timeout(time.Second))
	handleOne(ctx, t, c, func(handling context.Context, _ func()) {
		broker.Kill()
		_, err := c.Publish(handling, "queue:q", "")
		if !errors.Is(err, context.DeadlineExceeded) || handling.Err() != nil {
			t.Errorf("got %v and %v", err, handling.Err())
		}
	}, courant.HandlerTimeout(20*time.Second))
}

func TestTheClientTimeoutAppliesUnderAHandlersWithCancel(t *testing.T) {
	ctx, _, c := start(t, courant.Timeout(time.Second))
	check(t, c.DeclareQueue(ctx, "unanswered", courant.QueueSettings{}))
	handleOne(ctx, t, c, func(handling context.Context, _ func()) {
		child, cancel := context.WithCancel(handling)
		defer cancel()
		_, err := courant.Request[string](child, c, "queue:unanswered", "")
		if !errors.Is(err, context.DeadlineExceeded) || child.Err() != nil {
			t.Errorf("got %v and %v", err, child.Err())
		}
	}, courant.HandlerTimeout(20*time.Second))
}

func TestAHandlerCanSetALongerTimeoutThanTheClient(t *testing.T) {
	ctx, broker, c := start(t, courant.Timeout(time.Second))
	handleOne(ctx, t, c, func(handling context.Context, _ func()) {
		broker.Kill()
		long, cancel := context.WithTimeout(handling, 30*time.Second)
		defer cancel()
		defer time.AfterFunc(1200*time.Millisecond, cancel).Stop()
		if _, err := c.Publish(long, "queue:q", ""); long.Err() == nil {
			t.Errorf("the call ended before its context: %v", err)
		}
	}, courant.HandlerTimeout(time.Minute))
}

func TestAShutdownWithoutABrokerHonorsTheGrace(t *testing.T) {
	ctx, broker, c := start(t)
	const grace = 300 * time.Millisecond
	handleOne(ctx, t, c, func(handling context.Context, stop func()) {
		broker.Kill()
		stopped := time.Now()
		stop()
		<-handling.Done()
		cause, waited := context.Cause(handling), time.Since(stopped)
		if !errors.Is(cause, courant.ErrShutdown) || waited < grace {
			t.Errorf("got %v after %v", cause, waited)
		}
	}, courant.Grace(grace))
}

func TestARejectedAckIsLogged(t *testing.T) {
	t.Parallel()
	log := make(logLines, 100)
	c := couranttest.Start(t).Connect(courant.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	check(t,
		c.DeclareQueue(ctx, "q", courant.QueueSettings{MaxAttempts: 1}),
		errorOf(c.Publish(ctx, "queue:q", "job")),
	)
	// The worker stops extending the lease at the timeout, and accepts a result for one more second.
	workInBackground(ctx, t, c, func(context.Context, *text) error {
		for ctx.Err() == nil && errorOf(c.Queue(ctx, "q/dead")) != nil {
			runtime.Gosched()
		}
		return nil
	}, courant.HandlerTimeout(time.Millisecond), courant.Lease(100*time.Millisecond))
	// On a slow machine, the worker abandons the handler first and logs that.
	if line := await(ctx, t, log); !strings.Contains(line, "rejected the result") &&
		!strings.Contains(line, "ignores its context") {
		t.Errorf("logged %s", line)
	}
}
