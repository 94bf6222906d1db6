package courant_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/courant"
	"example.com/courant/couranttest"
)

// These tests cover Jobs, Call and RunAll of couranttest.

type parcel struct{ ID int }

type parcelJob = courant.Message[parcel]

func returning(err error) courant.Handler[parcel] {
	return func(context.Context, *parcelJob) error { return err }
}

// expectJobs compares each job's payload, state and attempts.
func expectJobs(
	ctx context.Context, t *testing.T, c *courant.Client, queue string, want ...string,
) {
	t.Helper()
	jobs, err := couranttest.Jobs[[]byte](ctx, c, queue)
	check(t, err)
	var got []string
	for _, job := range jobs {
		got = append(got, fmt.Sprintf("%s %s %d", job.Data, job.State, job.Attempts))
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s has %q, want %q", queue, got, want)
	}
}

func expectNoPrivateQueue(ctx context.Context, t *testing.T, c *courant.Client) {
	t.Helper()
	for queue, err := range c.Queues(ctx) {
		if check(t, err); strings.HasPrefix(queue.Name, "call-") {
			t.Errorf("%s was not deleted", queue.Name)
		}
	}
}

func TestJobsDescribesWaitingJobs(t *testing.T) {
	ctx, _, c := start(t)
	due := time.Now().Add(24 * time.Hour)
	first, err := c.Publish(ctx, "queue:q", parcel{1}, courant.DeliverAt(due),
		courant.Header("shop", "a"))
	check(t, err, errorOf(c.Publish(ctx, "queue:q", parcel{2}, courant.MessagePack())))
	jobs, err := couranttest.Jobs[parcel](ctx, c, "queue:q")
	check(t, err)
	if len(jobs) != 2 || jobs[0].ID != first.ID.String() || jobs[0].Headers.Text("shop") != "a" ||
		jobs[0].State != courant.JobDelayed || jobs[0].Due.Sub(due).Abs() > time.Minute ||
		jobs[1].Data.ID != 2 || jobs[1].State != courant.JobReady || !jobs[1].Due.IsZero() {
		t.Errorf("got %+v", jobs)
	}
	expectJobs(ctx, t, c, "queue:missing")
	if _, err := couranttest.Jobs[int](ctx, c, "queue:q"); !errors.Is(err, courant.ErrDecode) {
		t.Errorf("got %v", err)
	}
	if _, err := couranttest.Jobs[int](ctx, c, "q"); !errors.Is(err, courant.ErrInvalid) {
		t.Errorf("got %v", err)
	}
	omitsUnacked := couranttest.Handle(func(ctx context.Context, _ *parcelJob) error {
		expectJobs(ctx, t, c, "queue:q", `{"ID":1} delayed 0`)
		return nil
	})
	check(t, errorOf(couranttest.RunAll(ctx, c, couranttest.Handlers{"queue:q": omitsUnacked})))
}

func TestJobsReturnsEverything(t *testing.T) {
	ctx, _, c := start(t)
	// The parts of the text end inside a character.
	want := [][]byte{bytes.Repeat([]byte("€"), 800_000), {}, bytes.Repeat([]byte{0xff}, 1<<20+1)}
	for i := range 1001 {
		want = append(want, fmt.Append(nil, i))
	}
	tx := c.Begin()
	for _, payload := range want {
		tx.Publish(ctx, "queue:q", payload)
	}
	check(t, c.DeclareQueue(ctx, "q", courant.QueueSettings{}), tx.Commit(ctx))
	jobs, err := couranttest.Jobs[[]byte](ctx, c, "queue:q")
	check(t, err)
	isEqual := func(job couranttest.Job[[]byte], b []byte) bool { return bytes.Equal(job.Data, b) }
	if !slices.EqualFunc(jobs, want, isEqual) {
		t.Errorf("the %d jobs differ from the %d that were published", len(jobs), len(want))
	}
}

func TestCallReturnsTheOutcome(t *testing.T) {
	ctx, _, c := start(t)
	var headers string
	record := func(ctx context.Context, m *parcelJob, next courant.Handler[parcel]) error {
		headers += m.Headers.Text("h")
		return next(ctx, m)
	}
	for result, want := range map[error]couranttest.Outcome{
		nil:                              {State: couranttest.Acked},
		courant.Reject(errors.New("no")): {State: couranttest.Rejected, Reason: "no"},
		courant.Snooze(time.Hour):        {State: couranttest.Snoozed, Delay: time.Hour},
	} {
		got, err := couranttest.Call(ctx, c, returning(result), parcel{1},
			couranttest.PublishOptions(courant.Header("h", "x"), courant.Delay(time.Hour)),
			couranttest.PublishOptions(courant.Dedup("key")),
			couranttest.WorkOptions(courant.Use(record)))
		if got != want || err != nil {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
	if headers != "xxx" {
		t.Errorf("the middleware saw %q", headers)
	}
	expectNoPrivateQueue(ctx, t, c)
}

func TestCallReturnsTheFailure(t *testing.T) {
	ctx, _, c := start(t)
	own := errors.New("own")
	for _, want := range []error{own, courant.ErrQueueFull, courant.Snooze(-1)} {
		if _, err := couranttest.Call(ctx, c, returning(want), parcel{}); !errors.Is(want, err) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	_, err := couranttest.Call(ctx, c, returning(nil), map[string]any{"ID": "seven"})
	if !errors.Is(err, courant.ErrDecode) || !strings.Contains(err.Error(), "parcel.ID") {
		t.Errorf("got %v", err)
	}
	_, err = couranttest.Call(ctx, c, func(context.Context, *text) error { panic(own) }, "")
	if !errors.Is(err, own) || !strings.Contains(err.Error(), t.Name()+".func") {
		t.Errorf("got %v", err)
	}
	wait := func(ctx context.Context, _ *text) error { <-ctx.Done(); return ctx.Err() }
	timeout := couranttest.WorkOptions(courant.HandlerTimeout(time.Millisecond))
	_, err = couranttest.Call(ctx, c, wait, "", timeout)
	if !errors.Is(err, courant.ErrHandlerTimeout) {
		t.Errorf("got %v", err)
	}
	short, cancel := context.WithCancel(ctx)
	defer cancel()
	interrupt := func(ctx context.Context, m *text) error { cancel(); return wait(ctx, m) }
	if _, err = couranttest.Call(short, c, interrupt, ""); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	expectNoPrivateQueue(ctx, t, c)
}

func TestACalledHandlerCanCommit(t *testing.T) {
	ctx, _, c := start(t)
	outcome, err := couranttest.Call(ctx, c, func(ctx context.Context, m *parcelJob) error {
		check(t, errorOf(c.Publish(ctx, "queue:q", "published")), m.Complete(ctx, parcel{2}))
		return courant.Reject(errors.New("too late"))
	}, parcel{1})
	var result parcel
	if check(t, err, outcome.Result.Decode(&result)); result.ID != 2 {
		t.Errorf("got %+v", result)
	}
	outcome, err = couranttest.Call(ctx, c, func(ctx context.Context, m *text) error {
		tx := c.Begin()
		tx.Publish(ctx, "queue:q", "committed")
		tx.Ack(m)
		return tx.Commit(ctx)
	}, "")
	if check(t, err); outcome.State != couranttest.Acked || outcome.Result.Decode(&result) == nil {
		t.Errorf("got %+v", outcome)
	}
	expectJobs(ctx, t, c, "queue:q", "published ready 0", "committed ready 0")
	expectNoPrivateQueue(ctx, t, c)
}

func TestRunAllFollowsNewJobs(t *testing.T) {
	ctx, _, c := start(t)
	check(t,
		c.DeclareQueue(ctx, "q", courant.QueueSettings{MaxAttempts: 3}),
		c.DeclareTopic(ctx, "t"), c.DeclareSubscriber(ctx, "t", "s", courant.QueueSettings{}),
		errorOf(c.Publish(ctx, "topic:t", "start")),
	)
	count, err := couranttest.RunAll(ctx, c, couranttest.Handlers{
		"queue:missing": couranttest.Handle(returning(nil)),
		"queue:q": couranttest.Handle(func(_ context.Context, m *parcelJob) error {
			return []error{nil, courant.Snooze(time.Hour), courant.Reject(nil)}[m.Data.ID]
		}),
		"topic:t": couranttest.Handle(func(ctx context.Context, _ *text) error {
			for id := range 3 {
				check(t, errorOf(c.Publish(ctx, "queue:q", parcel{id})))
			}
			return errorOf(c.Publish(ctx, "queue:q", parcel{9}, courant.Delay(time.Hour)))
		}, courant.Subscriber("s")),
	})
	if count != 4 || err != nil {
		t.Errorf("got %d, %v", count, err)
	}
	expectJobs(ctx, t, c, "queue:q/dead", `{"ID":2} ready 0`)
	expectJobs(ctx, t, c, "queue:q", `{"ID":1} delayed 0`, `{"ID":9} delayed 0`)
}

func TestRunAllStopsAtAFailure(t *testing.T) {
	ctx, _, c := start(t)
	check(t, c.DeclareQueue(ctx, "q", courant.QueueSettings{RetryDelay: time.Hour}))
	for _, payload := range []string{"{}", "bad", "{ }"} {
		check(t, errorOf(c.Publish(ctx, "queue:q", payload)))
	}
	run := func(handle courant.Handler[parcel]) (int, error) {
		return couranttest.RunAll(ctx, c, couranttest.Handlers{"queue:q": couranttest.Handle(handle)})
	}
	own := errors.New("own")
	if count, err := run(returning(own)); count != 1 || !errors.Is(own, err) {
		t.Errorf("got %d, %v", count, err)
	}
	expectJobs(ctx, t, c, "queue:q", "{} delayed 1", "bad ready 0", "{ } ready 0")
	if _, err := run(returning(nil)); !errors.Is(err, courant.ErrDecode) {
		t.Errorf("got %v", err)
	}
	expectJobs(ctx, t, c, "queue:q/dead", "bad ready 0")
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		_, _ = run(func(context.Context, *parcelJob) error { runtime.Goexit(); return nil })
		t.Error("the handler ran on another goroutine")
	}()
	<-exited
	expectJobs(ctx, t, c, "queue:q", "{} delayed 1", "{ } delayed 1")
}

func TestRunAllHasALimit(t *testing.T) {
	ctx, _, c := start(t)
	again := couranttest.Handle(func(ctx context.Context, m *parcelJob) error {
		return errorOf(c.Publish(ctx, "queue:q", parcel{m.Data.ID + 1}))
	})
	check(t, errorOf(c.Publish(ctx, "queue:q", parcel{})))
	handlers := couranttest.Handlers{"queue:q": again}
	count, err := couranttest.RunAll(ctx, c, handlers, couranttest.Limit(3))
	if count != 3 || err == nil || !strings.Contains(err.Error(), "limit of 3") {
		t.Errorf("got %d, %v", count, err)
	}
	expectJobs(ctx, t, c, "queue:q", `{"ID":3} ready 0`)
	handlers["queue:q"] = couranttest.Handle(returning(nil))
	check(t, errorOf(couranttest.RunAll(ctx, c, handlers, couranttest.Limit(1))))
	for _, invalid := range []couranttest.Handlers{{"queue:q": {}}, {"topic:t": again}, {"q": again}} {
		if _, err := couranttest.RunAll(ctx, c, invalid); !errors.Is(err, courant.ErrInvalid) {
			t.Errorf("got %v", err)
		}
	}
}

func TestJobsIncludesBlockedJobs(t *testing.T) {
	ctx, _, c := start(t)
	check(t, c.DeclareQueue(ctx, "q", courant.QueueSettings{RetryDelay: time.Hour}))
	for range 2 {
		check(t, errorOf(c.Publish(ctx, "queue:q", "{}", courant.Ordering("key"))))
	}
	own := errors.New("own")
	handlers := couranttest.Handlers{"queue:q": couranttest.Handle(returning(own))}
	expectError(t, errorOf(couranttest.RunAll(ctx, c, handlers)), own)
	expectJobs(ctx, t, c, "queue:q", "{} delayed 1", "{} blocked 0")
}

func TestRunAllCreatesNoQueue(t *testing.T) {
	ctx, _, c := start(t)
	check(t, errorOf(couranttest.RunAll(ctx, c, couranttest.Handlers{
		"queue:missing": couranttest.Handle(returning(nil)),
		"topic:t":       couranttest.Handle(returning(nil), courant.Subscriber("s")),
	})))
	for queue, err := range c.Queues(ctx) {
		t.Errorf("got %s, %v", queue.Name, err)
	}
}

func TestCallDoesNotReportACanceledJobAsAcked(t *testing.T) {
	ctx, _, c := start(t)
	_, err := couranttest.Call(ctx, c, func(ctx context.Context, m *text) error {
		return errorOf(c.Cancel(ctx, m.ID.String()))
	}, "")
	expectError(t, err, courant.ErrLeaseLost)
}
