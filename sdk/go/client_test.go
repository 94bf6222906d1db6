package courant_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/courant"
	"example.com/courant/couranttest"
)

// These tests cover what the shared scenarios do not.

type text = courant.Message[string]

func start(
	t *testing.T, options ...courant.Option,
) (context.Context, *couranttest.Broker, *courant.Client) {
	t.Helper()
	t.Parallel()
	broker := couranttest.Start(t)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	t.Cleanup(cancel)
	quiet := courant.WithLogger(slog.New(slog.NewTextHandler(io.Discard, nil)))
	// The deadline of ctx keeps a short Timeout option from limiting the login.
	options = append([]courant.Option{courant.DeclareOnUse(true), quiet}, options...)
	c, err := courant.Connect(ctx, broker.URL, options...)
	check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return ctx, broker, c
}

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestSettingsAndBindingsSurviveARoundTrip(t *testing.T) {
	ctx, _, c := start(t)
	settings := courant.QueueSettings{
		MaxLength: 9, RetryDelay: 1500 * time.Millisecond, DedupWindow: courant.Ptr(time.Duration(0)),
	}
	rule := courant.Rule{Key: "*.error"}
	check(t,
		c.DeclareQueue(ctx, "errors", settings),
		c.ChangeQueue(ctx, "errors", courant.QueueSettings{Paused: courant.Ptr(true)}, "max_length"),
		c.DeclareExchange(ctx, "logs", courant.ExchangeSettings{Type: courant.ExchangeTopic}),
		c.Bind(ctx, "exchange:logs", "queue:errors", rule),
		errorOf(c.Publish(ctx, "exchange:logs", "x", courant.RoutingKey("a.error"))),
		c.DeclareTopic(ctx, "t"), c.DeclareSubscriber(ctx, "t", "s", settings),
		c.DeleteSubscriber(ctx, "t", "s"), errorOf(c.Stats(ctx)),
		errorOf(c.ExplainRoute(ctx, "logs", "a.error")), errorOf(c.Exchange(ctx, "logs")),
	)
	queue, err := c.Queue(ctx, "errors")
	check(t, err)
	if s := queue.Settings; queue.Ready != 1 || s.MaxLength != 0 || !*s.Paused ||
		s.RetryDelay != settings.RetryDelay || *s.DedupWindow != 0 {
		t.Errorf("got %+v", queue)
	}
	var found courant.BindingInfo
	for found, err = range c.Bindings(ctx) {
		check(t, err)
	}
	if found.Rule.Key != rule.Key {
		t.Errorf("got %+v", found)
	}
	check(t, c.Unbind(ctx, "exchange:logs", "queue:errors", rule))
}

func TestAPanicIsRetriedAndATransactionAcks(t *testing.T) {
	ctx, _, c := start(t)
	check(t,
		c.DeclareQueue(ctx, "in", courant.QueueSettings{RetryDelay: time.Millisecond}),
		errorOf(c.Publish(ctx, "queue:in", "job")),
	)
	working, stop := context.WithCancel(ctx)
	defer stop()
	check(t, courant.Work(working, c, "queue:in", func(ctx context.Context, m *text) error {
		if m.Attempt == 1 {
			panic("first attempt")
		}
		defer stop()
		tx := c.Begin()
		tx.Publish(ctx, "queue:out", m.Data)
		tx.Ack(m)
		return errors.Join(tx.Commit(ctx), errors.New("too late to matter"))
	}))
	in, inErr := c.Queue(ctx, "in")
	out, outErr := c.Queue(ctx, "out")
	if check(t, inErr, outErr); in.Ready+in.Delayed+in.Unacked != 0 || out.Ready != 1 {
		t.Errorf("got %+v and %+v", in, out)
	}
}

func TestAWorkerEndsWhenItsQueueIsDeleted(t *testing.T) {
	ctx, _, c := start(t, courant.DeclareOnUse(false))
	check(t, c.DeclareQueue(ctx, "q", courant.QueueSettings{}), errorOf(c.Publish(ctx, "queue:q", "")))
	err := courant.Work(ctx, c, "queue:q", func(ctx context.Context, _ *text) error {
		return c.Delete(ctx, "queue:q")
	})
	if !errors.Is(err, courant.ErrNoSuchQueue) {
		t.Errorf("got %v", err)
	}
}

func TestConsumeAndSubscribeResumeAfterARestart(t *testing.T) {
	ctx, broker, c := start(t)
	live, err := courant.Subscribe[string](ctx, c, "topic:news.*")
	check(t, err)
	working, stop := context.WithCancel(ctx)
	worked := make(chan error, 1)
	go func() {
		handle := func(_ context.Context, m *text) error {
			if stop(); m.RoutingKey != "news.a" {
				t.Errorf("got %+v", m)
			}
			return nil
		}
		worked <- courant.Consume(working, c, "audit", []string{"quiet", "news.*"}, handle)
	}()
	broker.Restart()
	for working.Err() == nil {
		check(t, errorOf(c.Publish(ctx, "topic:news.a", "again")))
		time.Sleep(10 * time.Millisecond)
	}
	m, err := live.Next(ctx)
	if check(t, err, <-worked, ctx.Err()); m.Data != "again" || m.RoutingKey != "news.a" {
		t.Errorf("got %+v", m)
	}
}

func TestAPublisherAccountsForEveryMessage(t *testing.T) {
	ctx, _, c := start(t)
	p, err := c.NewPublisher(
		courant.QueueSize(4), courant.WhenFull(courant.DropOld), courant.Connections(2))
	check(t, err)
	var publishers sync.WaitGroup
	for range 4 {
		publishers.Add(1)
		go func() {
			defer publishers.Done()
			for range 2000 {
				if err := p.Publish(ctx, "queue:q", "x"); err != nil {
					t.Error(err)
				}
			}
		}()
	}
	publishers.Wait()
	check(t, p.Close(ctx))
	queue, err := c.Queue(ctx, "q")
	if s := p.Stats(); err != nil || s.Confirmed+s.Dropped != 8000 || s.Confirmed != queue.Ready {
		t.Errorf("got %+v, %d ready, %v", s, queue.Ready, err)
	}
	if err := p.Publish(ctx, "queue:q", "x"); !errors.Is(err, courant.ErrClosed) {
		t.Errorf("got %v", err)
	}
}

func TestClosingTheClientFailsUnsentMessages(t *testing.T) {
	ctx, broker, _ := start(t)
	c, err := courant.Connect(ctx, broker.URL, silent, courant.Timeout(100*time.Millisecond))
	check(t, err)
	broker.Kill()
	p, err := c.NewPublisher()
	check(t, err, p.Publish(ctx, "queue:q", "x", courant.Dedup("key")), c.Close())
	var failure *courant.PublishError
	if err := p.Flush(ctx); !errors.As(err, &failure) || !errors.Is(err, courant.ErrClosed) ||
		failure.Unknown || failure.Message.DedupKey != "key" {
		t.Errorf("got %v", err)
	}
}

func TestAPublisherSurvivesAPanicInOnError(t *testing.T) {
	ctx, _, c := start(t)
	p, err := c.NewPublisher(courant.OnError(func(*courant.PublishError) { panic("broken") }))
	check(t, err, p.Publish(ctx, "exchange:missing", "x"))
	if err := p.Close(ctx); !errors.Is(err, courant.ErrNoSuchExchange) {
		t.Errorf("got %v", err)
	}
}

type tracer chan string

func (t tracer) StartPublish(_ context.Context, to string, p *courant.Properties) func(error) {
	p.Headers = append(p.Headers, courant.HeaderField{Name: "span", Value: to})
	return func(error) { t <- "publish" }
}

func (t tracer) StartHandler(
	ctx context.Context, _ string, p *courant.Properties,
) (context.Context, func(error)) {
	return ctx, func(error) { t <- p.Headers.Text("span") }
}

func TestCodecsAndTracersAreUsed(t *testing.T) {
	spans := make(tracer, 2)
	ctx, _, c := start(t, courant.WithTracer(spans), courant.WithCodec("text/x-upper", courant.Codec{
		Marshal:   func(v any) ([]byte, error) { return []byte(strings.ToUpper(v.(string))), nil },
		Unmarshal: func(b []byte, v any) error { *v.(*string) = string(b) + "!"; return nil },
	}))
	check(t, errorOf(c.Publish(ctx, "queue:q", "hi", courant.ContentType("text/x-upper; v=1"))))
	working, stop := context.WithCancel(ctx)
	defer stop()
	var got string
	check(t, courant.Work(working, c, "queue:q", func(_ context.Context, m *text) error {
		got = m.Data
		stop()
		return nil
	}), ctx.Err())
	if got += " " + <-spans + " " + <-spans; got != "HI! publish queue:q" {
		t.Errorf("got %q", got)
	}
}
