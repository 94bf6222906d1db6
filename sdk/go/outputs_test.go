package courant_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"example.com/courant"
	"example.com/courant/couranttest"
)

// isPostponed handles a job that has one attempt, and reports whether it runs again.
func isPostponed(
	ctx context.Context, t *testing.T, c *courant.Client,
	handle func(context.Context) error, options ...courant.WorkOption,
) bool {
	t.Helper()
	check(t, c.DeclareQueue(ctx, "q", courant.QueueSettings{MaxAttempts: 1, MaxLength: 1}))
	confirm, err := c.Publish(ctx, "queue:q", "job")
	check(t, err)
	working, stop := context.WithCancel(ctx)
	stopped := make(chan struct{})
	defer func() { stop(); <-stopped }()
	go func() {
		defer close(stopped)
		_ = courant.Work(working, c, "queue:q",
			func(handling context.Context, _ *text) error { return handle(handling) }, options...)
	}()
	for ; ; time.Sleep(20 * time.Millisecond) {
		status, err := c.JobStatus(ctx, confirm.ID.String())
		check(t, err)
		if status.State == courant.JobDelayed || status.State == courant.JobDead {
			return status.State == courant.JobDelayed
		}
	}
}

func TestASlowPublisherCostsAnAttempt(t *testing.T) {
	for _, ending := range []string{"return", "flush"} {
		t.Run(ending, func(t *testing.T) {
			ctx, _, c := start(t)
			check(t, c.DeclareQueue(ctx, "out", courant.QueueSettings{Durable: courant.Ptr(false)}))
			expired, cancel := context.WithCancel(ctx)
			cancel()
			// A busy machine can delay a confirm for so long that the publisher counts as stalled.
			for range 5 {
				p, err := c.NewPublisher(courant.Rate(10))
				check(t, err)
				postponed := isPostponed(ctx, t, c, func(handling context.Context) (err error) {
					for range 200 {
						err = errors.Join(err, p.Publish(handling, "queue:out", "x", courant.Transient()))
					}
					if ending == "flush" {
						return p.Flush(handling)
					}
					return err
				}, courant.HandlerTimeout(time.Second))
				_ = p.Close(expired)
				if !postponed {
					return
				}
				check(t, c.Delete(ctx, "queue:q"))
			}
			t.Error("the job was postponed every time")
		})
	}
}

func TestAFullPublisherIsTroubleOnlyIfTheBrokerIsToBlame(t *testing.T) {
	minimums := map[string]string{"healthy": "0 B", "alarm": "1000 TiB", "down": "0 B"}
	for state, minimum := range minimums {
		t.Run(state, func(t *testing.T) {
			ctx, _, c := start(t)
			config := filepath.Join(t.TempDir(), "broker.toml")
			check(t, os.WriteFile(config, []byte("[limits]\ndisk_free_min_bytes = '"+minimum+"'"), 0o600))
			other := couranttest.Start(t, "--config", config)
			remote := other.Connect(courant.Timeout(2 * time.Second))
			p, err := remote.NewPublisher(courant.QueueSize(1), courant.WhenFull(courant.Fail))
			check(t, err, remote.DeclareQueue(ctx, "out", courant.QueueSettings{}))
			if state == "down" {
				other.Kill()
			}
			fill := func(ctx context.Context) (err error) {
				for err == nil {
					err = p.Publish(ctx, "queue:out", "x")
				}
				return err
			}
			// The publisher is stuck once it has confirmed nothing for a while.
			for last := int64(-1); state != "healthy" && last != p.Stats().Confirmed; {
				last, _ = p.Stats().Confirmed, fill(ctx)
				time.Sleep(2 * time.Second)
			}
			if got := isPostponed(ctx, t, c, fill); got != (state != "healthy") {
				t.Errorf("postponed: %v", got)
			}
		})
	}
}

func TestAPermanentErrorDoesNotHideAFullQueue(t *testing.T) {
	ctx, _, c := start(t)
	p, err := c.NewPublisher(courant.MaxRetries(0))
	check(t, err, c.DeclareQueue(ctx, "out", courant.QueueSettings{MaxLength: 1}),
		errorOf(c.Publish(ctx, "queue:out", "filler")))
	if !isPostponed(ctx, t, c, func(handling context.Context) error {
		return courant.Reject(errors.Join(
			p.Publish(handling, "exchange:missing", "x"), p.Publish(handling, "queue:out", "x")))
	}) {
		t.Error("the job was rejected")
	}
}

func TestMessagesAfterAFailureAreNotJobOutput(t *testing.T) {
	ctx, _, c := start(t)
	contexts := make(chan context.Context, 1)
	isPostponed(ctx, t, c, func(handling context.Context) error {
		contexts <- context.WithoutCancel(handling)
		return errors.New("failed")
	})
	check(t, errorOf(c.Publish(ctx, "queue:q", "filler")))
	// Only the output of a running job can exceed the limit of its queue.
	if _, err := c.Publish(<-contexts, "queue:q", "late"); !errors.Is(err, courant.ErrQueueFull) {
		t.Errorf("got %v", err)
	}
}
