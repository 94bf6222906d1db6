package courant_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"example.com/courant"
)

func awaitState(
	ctx context.Context, t *testing.T, c *courant.Client, id string, want courant.JobState,
) {
	t.Helper()
	for {
		status, err := c.JobStatus(ctx, id)
		if check(t, err); status.State == want {
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func TestACanceledJobIsDroppedFromTheBuffer(t *testing.T) {
	log := make(logLines, 100)
	ctx, _, c := start(t, courant.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	publishJob(ctx, t, c)
	buffered, last := publishJob(ctx, t, c), publishJob(ctx, t, c)
	started, proceed := make(chan string, 3), make(chan struct{})
	working, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		_ = courant.Work(working, c, "queue:q", func(_ context.Context, m *text) error {
			started <- m.ID.String()
			<-proceed
			return nil
		}, courant.Buffer(1), courant.Grace(0))
	}()
	await(ctx, t, started)
	awaitState(ctx, t, c, buffered, courant.JobDelivered)
	check(t, errorOf(c.Cancel(ctx, buffered)))
	if line := await(ctx, t, log); !strings.Contains(line, `INFO msg="courant: the job was cancel`) {
		t.Errorf("logged %s", line)
	}
	awaitState(ctx, t, c, last, courant.JobDelivered)
	close(proceed)
	if id := await(ctx, t, started); id != last {
		t.Errorf("started %s, want %s", id, last)
	}
}

func TestACancelIsLoggedOnce(t *testing.T) {
	log := make(logLines, 100)
	ctx, _, c := start(t, courant.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	id := publishJob(ctx, t, c)
	working, stop := context.WithCancel(ctx)
	defer stop()
	check(t, courant.Work(working, c, "queue:q", func(handling context.Context, _ *text) error {
		defer stop()
		expectError(t, errorOf(c.Cancel(ctx, id)), nil)
		<-handling.Done()
		// The broker announces the cancel again for each extension of the ended delivery.
		time.Sleep(time.Second)
		return nil
	}, courant.Lease(600*time.Millisecond)))
	if len(log) != 1 {
		t.Errorf("logged %d lines, want 1", len(log))
	}
}

func TestACanceledJobHoldsItsKeyUntilItsHandlerReturns(t *testing.T) {
	log := make(logLines, 100)
	warnings := slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn})
	ctx, _, c := start(t, courant.WithLogger(slog.New(warnings)))
	for _, payload := range []string{"first", "second"} {
		check(t, errorOf(c.Publish(ctx, "queue:q", payload, courant.Ordering("key"))))
	}
	ended := make(chan string, 2)
	working, stop := context.WithCancel(ctx)
	defer stop()
	check(t, courant.Work(working, c, "queue:q", func(handling context.Context, m *text) error {
		defer func() { ended <- m.Data }()
		if m.Data == "second" {
			stop()
			return nil
		}
		expectError(t, errorOf(c.Cancel(ctx, m.ID.String())), nil)
		<-handling.Done()
		expectError(t, context.Cause(handling), courant.ErrLeaseLost)
		if !m.IsCanceled() {
			t.Error("the handler cannot tell the cancel from a lost lease")
		}
		// Without an extension, the broker frees the key after 10 seconds.
		time.Sleep(11 * time.Second)
		time.AfterFunc(7*time.Second, stop)
		return courant.Reject(errors.New("ignored"))
	}, courant.Concurrency(2), courant.Lease(6*time.Second)))
	if len(ended) != 2 || <-ended != "first" {
		t.Error("the second job did not start right after the first had ended")
	}
	if len(log) > 0 {
		t.Errorf("logged %s", <-log)
	}
}
