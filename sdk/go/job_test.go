package courant_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/courant"
	"example.com/courant/couranttest"
)

func publishJob(ctx context.Context, t *testing.T, c *courant.Client) string {
	t.Helper()
	confirm, err := c.Publish(ctx, "queue:q", "job")
	check(t, err)
	return confirm.ID.String()
}

// runJob handles one job of a queue, and returns when the worker has stopped.
func runJob(
	ctx context.Context, t *testing.T, c *courant.Client, queue string,
	handle courant.Handler[string], options ...courant.WorkOption,
) {
	t.Helper()
	working, stop := context.WithCancel(ctx)
	defer stop()
	check(t, courant.Work(working, c, "queue:"+queue, func(ctx context.Context, m *text) error {
		defer stop()
		return handle(ctx, m)
	}, options...), ctx.Err())
}

func expectError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func echo(ctx context.Context, m *text) error { return m.Complete(ctx, m.Data) }

func TestOutputKeepsTheLimitOnAnotherBroker(t *testing.T) {
	ctx, _, c := start(t)
	remote := couranttest.Start(t).Connect()
	check(t, remote.DeclareQueue(ctx, "q", courant.QueueSettings{MaxLength: 1}))
	publishJob(ctx, t, remote)
	publishJob(ctx, t, c)
	runJob(ctx, t, c, "q", func(ctx context.Context, _ *text) error {
		if _, err := remote.Publish(ctx, "queue:q", "copy"); err == nil {
			t.Error("the full queue accepted the copy")
		}
		return nil
	})
}

func TestAJobStatusDescribesEachCopy(t *testing.T) {
	ctx, _, c := start(t)
	var none courant.QueueSettings
	check(t, c.DeclareTopic(ctx, "t"),
		c.DeclareSubscriber(ctx, "t", "a", none), c.DeclareSubscriber(ctx, "t", "b", none))
	confirm, err := c.Publish(ctx, "topic:t", make([]byte, 2000),
		courant.Delay(time.Hour), courant.Header("limit", math.Inf(-1)))
	id := confirm.ID.String()
	check(t, err, errorOf(c.Cancel(ctx, id, courant.InQueue("t/a"))))
	status, err := c.JobStatus(ctx, id, courant.InQueue("t/a"))
	if check(t, err); status.State != courant.JobCanceled || status.Since.IsZero() {
		t.Errorf("got %+v", status)
	}
	status, err = c.JobStatus(ctx, id)
	if check(t, err); status.State != courant.JobDelayed || len(status.Copies) != 1 {
		t.Fatalf("got %+v", status)
	}
	got := status.Copies[0]
	limit, _ := got.Preview.Headers.Get("limit")
	if got.Queue != "t/b" || got.FirstID != id || !got.Until.After(time.Now()) ||
		got.Bytes != 2000 || len(got.Preview.Payload) != 1024 || limit != math.Inf(-1) {
		t.Errorf("got %+v", got)
	}
}

func TestADeadJobStoresItsResultUnderItsFirstID(t *testing.T) {
	ctx, _, c := start(t)
	check(t, c.DeclareQueue(ctx, "q", courant.QueueSettings{MaxAttempts: 1}))
	id := publishJob(ctx, t, c)
	runJob(ctx, t, c, "q", func(context.Context, *text) error { return errors.New("no address") })
	var missing *courant.NoResultError
	if _, err := courant.Result[int](ctx, c, id); !errors.As(err, &missing) {
		t.Fatalf("got %v", err)
	}
	explains := func(e courant.JobEvent) bool { return e.Reason == "no address" && !e.Time.IsZero() }
	if s := missing.Status; s.State != courant.JobDead || !slices.ContainsFunc(s.Events, explains) {
		t.Errorf("got %+v", s)
	}
	runJob(ctx, t, c, "q/dead", func(ctx context.Context, m *text) error {
		return m.Complete(ctx, 300, courant.MessagePack())
	})
	result, err := courant.Result[int](ctx, c, id)
	if check(t, err); result.Data != 300 || result.ContentType != courant.ContentTypeMessagePack {
		t.Errorf("got %+v", result)
	}
	expectError(t, errorOf(courant.Result[bool](ctx, c, id)), courant.ErrDecode)
	expectError(t, result.Complete(ctx, 1), courant.ErrInvalid)
}

func TestACanceledJobStopsItsHandlerAndStoresNoResult(t *testing.T) {
	ctx, _, c := start(t)
	for _, awaitsRenewal := range []bool{false, true} {
		id := publishJob(ctx, t, c)
		runJob(ctx, t, c, "q", func(handling context.Context, m *text) error {
			if expectError(t, errorOf(c.Cancel(ctx, id)), nil); awaitsRenewal {
				<-handling.Done()
			}
			expectError(t, m.Complete(handling, 1), courant.ErrLeaseLost)
			expectError(t, context.Cause(handling), courant.ErrLeaseLost)
			return nil
		}, courant.Lease(time.Hour))
		var missing *courant.NoResultError
		_, err := courant.Result[int](ctx, c, id)
		if !errors.As(err, &missing) || missing.Status.State != courant.JobCanceled {
			t.Errorf("got %v", err)
		}
	}
}

func TestAJobContinuesUndisturbedAfterItsOnlyResult(t *testing.T) {
	log := make(logLines, 100)
	ctx, _, c := start(t, courant.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	id, value := publishJob(ctx, t, c), bytes.Repeat([]byte{200}, 1<<20)
	runJob(ctx, t, c, "q", func(ctx context.Context, m *text) error {
		expectError(t, m.Complete(ctx, make([]byte, 1<<20+1)), courant.ErrInvalid)
		expectError(t, m.Complete(ctx, value), nil)
		expectError(t, m.Complete(ctx, 2), courant.ErrInvalid)
		time.Sleep(1500 * time.Millisecond)
		expectError(t, ctx.Err(), nil)
		return nil
	}, courant.Lease(3*time.Second))
	result, err := courant.Result[[]byte](ctx, c, id)
	if check(t, err); !bytes.Equal(result.Data, value) {
		t.Errorf("got %d bytes", len(result.Data))
	}
	if len(log) > 0 {
		t.Errorf("logged %s", <-log)
	}
}

func TestTheQueueOfJobResultsKeepsItsSettingsAndIsRecreatedWithATTL(t *testing.T) {
	ctx, _, c := start(t)
	check(t, c.DeclareQueue(ctx, "q/results", courant.QueueSettings{MessageTTL: time.Minute}))
	workInBackground(ctx, t, c, echo)
	for _, ttl := range []time.Duration{time.Minute, 24 * time.Hour} {
		check(t, errorOf(courant.Result[string](ctx, c, publishJob(ctx, t, c))))
		queue, err := c.Queue(ctx, "q/results")
		if check(t, err, c.Delete(ctx, "queue:q/results")); queue.Settings.MessageTTL != ttl {
			t.Errorf("got %v, want %v", queue.Settings.MessageTTL, ttl)
		}
	}
}

func TestAJobIsCompletedWithoutThePermissionToDeclare(t *testing.T) {
	t.Parallel()
	config := "[[roles]]\nname='worker'\nnamespace='/'\nconsume=['q']\npublish=['q/results']\n"
	for _, name := range []string{"admin", "worker"} {
		config += fmt.Sprintf("[[users]]\nname=%q\nroles=[%q]\ntoken_hashes=['%x']\n",
			name, name, sha256.Sum256([]byte(name)))
	}
	path := filepath.Join(t.TempDir(), "courant.toml")
	check(t, os.WriteFile(path, []byte(config), 0o600))
	broker := couranttest.Start(t, "--config", path)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	admin := broker.Connect(courant.Token("admin"))
	check(t, admin.DeclareQueue(ctx, "q/results", courant.QueueSettings{}))
	id := publishJob(ctx, t, admin)
	worker := broker.Connect(courant.Token("worker"))
	runJob(ctx, t, worker, "q", echo)
	check(t, errorOf(courant.Result[string](ctx, admin, id)))
	hidden, err := admin.Publish(ctx, "queue:hidden", "job")
	check(t, err)
	_, err = courant.Result[string](ctx, worker, hidden.ID.String())
	if !strings.Contains(fmt.Sprint(err), "consume permission") {
		t.Errorf("got %v", err)
	}
}

func TestAWaitForAJobEndsWithItsContextButNotAtARestart(t *testing.T) {
	ctx, broker, c := start(t)
	id, waited := publishJob(ctx, t, c), make(chan error, 1)
	go func() { waited <- errorOf(courant.Result[string](ctx, c, id)) }()
	brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	expectError(t, errorOf(courant.Result[string](brief, c, id)), context.DeadlineExceeded)
	broker.Restart()
	runJob(ctx, t, c, "q", echo)
	check(t, await(ctx, t, waited))
}
