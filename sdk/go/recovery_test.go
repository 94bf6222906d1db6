package courant_test

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"example.com/courant"
	"example.com/courant/couranttest"
)

// workInBackground runs a worker for the queue q until the test ends.
func workInBackground[T any](
	ctx context.Context, t *testing.T, c *courant.Client, handle courant.Handler[T],
	options ...courant.WorkOption,
) {
	ctx, stop := context.WithCancel(ctx)
	worked := make(chan error)
	options = append(options, courant.Grace(0))
	go func() { worked <- courant.Work(ctx, c, "queue:q", handle, options...) }()
	t.Cleanup(func() { stop(); check(t, <-worked) })
}

func await[T any](ctx context.Context, t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-ctx.Done():
		t.Fatal(ctx.Err())
	}
	return value
}

func TestAJobRunsAgainOnlyAfterItsCanceledHandler(t *testing.T) {
	for cause, option := range map[string]courant.WorkOption{
		"timeout": courant.HandlerTimeout(100 * time.Millisecond), "lease": courant.Lease(time.Second),
	} {
		t.Run(cause, func(t *testing.T) {
			ctx, broker, c := start(t)
			check(t, errorOf(c.Publish(ctx, "queue:q", "job")))
			starts, release := make(chan context.Context, 8), make(chan struct{})
			var running atomic.Int32
			workInBackground(ctx, t, c, func(handling context.Context, _ *text) error {
				if running.Add(1) > 1 {
					t.Error("the job runs twice at the same time")
				}
				defer running.Add(-1)
				starts <- handling
				<-release
				return nil
			}, courant.Concurrency(2), option)
			first, deliveries := await(ctx, t, starts), 2
			if cause == "lease" {
				broker.Kill()
				await(ctx, t, first.Done())
				broker.Restart()
				deliveries = 1
			}
			for seen := 0; seen < deliveries; time.Sleep(10 * time.Millisecond) {
				stats, err := c.Stats(ctx)
				check(t, err)
				seen = int(stats["delivered"])
			}
			close(release)
			await(ctx, t, starts)
		})
	}
}

func TestATransactionAcksAJobThatBeganBeforeARestart(t *testing.T) {
	ctx, broker, c := start(t)
	check(t, errorOf(c.Publish(ctx, "queue:q", "job")))
	starts := make(chan *text, 8)
	workInBackground(ctx, t, c, func(handling context.Context, m *text) error {
		starts <- m
		<-handling.Done()
		return handling.Err()
	})
	tx := c.Begin()
	tx.Ack(await(ctx, t, starts))
	broker.Restart()
	check(t, errorOf(c.Stats(ctx)), tx.Commit(ctx))
	if queue, err := c.Queue(ctx, "q"); err != nil || queue.Ready+queue.Unacked != 0 {
		t.Errorf("got %+v, %v", queue, err)
	}
}

func TestAClientThatGaveUpOnItsLoginTriesAgainForTheNextCall(t *testing.T) {
	t.Parallel()
	config := writeFile(t, "courant.toml", "")
	broker := couranttest.Start(t, "--config", config)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	c, err := courant.Connect(ctx, broker.URL, silent, courant.DeclareOnUse(true),
		courant.Timeout(100*time.Millisecond))
	check(t, err)
	defer func() { check(t, c.Close()) }()
	users := "[[users]]\nname = 'a'\nroles = ['admin']\n" +
		"token_hashes = ['" + strings.Repeat("0", 64) + "']"
	for _, phase := range []struct {
		config string
		want   error
	}{{users, &courant.Error{Number: 303}}, {"", nil}} {
		check(t, os.WriteFile(config, []byte(phase.config), 0o600))
		broker.Restart()
		for i, err := range []error{
			errorOf(c.Publish(ctx, "queue:q", "")), errorOf(c.Stats(ctx)),
			errorOf(courant.Subscribe[string](ctx, c, "topic:t")),
		} {
			if !errors.Is(err, phase.want) {
				t.Errorf("call %d: got %v, want %v", i, err, phase.want)
			}
		}
	}
}

func TestClosingTheClientFlushesItsPublishers(t *testing.T) {
	ctx, broker, c := start(t)
	p, err := c.NewPublisher(courant.Rate(1000))
	check(t, err)
	for range 100 {
		check(t, p.Publish(ctx, "queue:q", "x"))
	}
	check(t, c.Close())
	if queue, err := broker.Connect().Queue(ctx, "q"); err != nil || queue.Ready != 100 {
		t.Errorf("got %d messages, %v", queue.Ready, err)
	}
}

func expectJSON[T any](t *testing.T, payload string, want T) {
	ctx, _, c := start(t)
	check(t, errorOf(c.Publish(ctx, "queue:q", json.RawMessage(payload))))
	values := make(chan T, 1)
	workInBackground(ctx, t, c, func(_ context.Context, m *courant.Message[T]) error {
		values <- m.Data
		return nil
	})
	if got := await(ctx, t, values); !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v", got)
	}
}

func TestAStringHandlerReceivesJSON(t *testing.T) {
	for payload, want := range map[string]string{`{"id":7}`: `{"id":7}`, `"a"`: "a"} {
		t.Run(want, func(t *testing.T) { expectJSON(t, payload, want) })
	}
}

func TestALargeJSONIntegerIsExactInATypedFieldAndAFloatInAnInterface(t *testing.T) {
	type order struct {
		ID    uint64
		Exact json.Number
		Size  any
	}
	expectJSON(t, `{"id":18446744073709551615,"exact":1234567890123456789,"size":1000000000000000000}`,
		&order{1<<64 - 1, "1234567890123456789", 1e18})
}
