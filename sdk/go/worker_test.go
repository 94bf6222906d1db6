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
