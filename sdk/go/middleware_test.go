package courant_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"example.com/courant"
)

type contextKey struct{}

func passes[T any](ctx context.Context, m *courant.Message[T], next courant.Handler[T]) error {
	return next(ctx, m)
}

func TestTheFirstMiddlewareIsOutermostAndCanSkipTheHandler(t *testing.T) {
	ctx, _, c := start(t)
	check(t, errorOf(c.Publish(ctx, "queue:q", "skip")), errorOf(c.Publish(ctx, "queue:q", "job")))
	var steps []string
	step := func(name string) courant.Middleware[string] {
		return func(ctx context.Context, m *text, next courant.Handler[string]) error {
			steps = append(steps, name)
			defer func() { steps = append(steps, "/"+name) }()
			if name == "b" && m.Data == "skip" {
				return nil
			}
			return next(context.WithValue(ctx, contextKey{}, name), m)
		}
	}
	working, stop := context.WithCancel(ctx)
	defer stop()
	check(t, courant.Work(working, c, "queue:q", func(ctx context.Context, m *text) error {
		steps = append(steps, fmt.Sprint(m.Data, "@", ctx.Value(contextKey{})))
		stop()
		return nil
	}, courant.Use(step("a"), passes, step("b")), courant.Use(step("c"))), ctx.Err())
	if got := strings.Join(steps, " "); got != "a b /b /a a b c job@c /c /b /a" {
		t.Errorf("got %s", got)
	}
	queue, err := c.Queue(ctx, "q")
	if check(t, err); queue.Ready+queue.Unacked+queue.Delayed != 0 {
		t.Errorf("got %+v", queue)
	}
}

func TestTheResultOfMiddlewareDecidesTheOutcome(t *testing.T) {
	ctx, _, c := start(t)
	check(t,
		c.DeclareQueue(ctx, "q", courant.QueueSettings{MaxAttempts: 9, RetryDelay: time.Millisecond}),
		errorOf(c.Publish(ctx, "queue:q", "job")),
	)
	working, stop := context.WithCancel(ctx)
	defer stop()
	replace := func(ctx context.Context, m *text, next courant.Handler[string]) error {
		if m.Attempt == 1 {
			panic("broken")
		}
		defer stop()
		return courant.Reject(fmt.Errorf("attempt %d: %w", m.Attempt, next(ctx, m)))
	}
	fail := func(context.Context, *text) error { stop(); return errors.New("no address") }
	check(t, courant.Work(working, c, "queue:q", fail, courant.Use(replace)))
	reading, done := context.WithCancel(ctx)
	defer done()
	check(t, courant.Work(reading, c, "queue:q/dead", func(_ context.Context, m *text) error {
		if got := m.Headers.Text("dead-letter-error"); got != "attempt 2: no address" {
			t.Errorf("got %q", got)
		}
		done()
		return nil
	}), ctx.Err())
}

func TestInvalidMiddlewareIsRejected(t *testing.T) {
	ctx, _, c := start(t)
	for want, option := range map[string]courant.WorkOption{
		"middleware 2 is nil":                courant.Use(passes[string], nil),
		"needs a courant.Middleware[string]": courant.Use(passes[int]),
	} {
		err := courant.Work(ctx, c, "queue:q", func(context.Context, *text) error { return nil }, option)
		if !errors.Is(err, courant.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v", err)
		}
	}
}
