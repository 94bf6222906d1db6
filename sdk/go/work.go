package courant

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"example.com/courant/internal/wire"
)

const (
	defaultLease = time.Minute
	snoozeMax    = 1 << 41 * time.Millisecond
)

// A Handler processes one message. Its result decides what happens to the message:
//
//   - nil acks it, once the messages that it gave to a [Publisher] with ctx are confirmed.
//   - A temporary error of the broker, such as [ErrQueueFull], snoozes it for 5 seconds.
//   - An error from [Reject] dead-letters it without a retry, after the same wait.
//   - An error from [Snooze] redelivers it later, without counting a failed attempt.
//   - Any other error, a panic or [runtime.Goexit] nacks it. The retry delay comes from the queue's
//     settings, or else starts at 1 second and doubles up to 5 minutes, with jitter.
//
// The worker cancels ctx with the cause [ErrLeaseLost] or [ErrShutdown]. Its deadline is that of
// [HandlerTimeout], and has the cause [ErrHandlerTimeout].
type Handler[T any] func(ctx context.Context, m *Message[T]) error

// A RejectError makes a worker reject a message. See [Reject].
type RejectError struct{ Err error }

// Reject marks a handler's error as permanent, so that the message is dead-lettered without a
// retry. The text of err is stored as the reason.
func Reject(err error) error { return &RejectError{err} }

func (e *RejectError) Error() string {
	if e.Err == nil {
		return "rejected"
	}
	return e.Err.Error()
}

// Unwrap returns the cause.
func (e *RejectError) Unwrap() error { return e.Err }

// An undecodableError is a reject that the application did not ask for, so it keeps the message.
type undecodableError struct{ error }

// A panicError does not wrap its value, so a panic always nacks the message.
type panicError struct {
	text  string
	value any
	stack string
}

func (e *panicError) Error() string { return e.text }

// A SnoozeError makes a worker postpone a message. See [Snooze].
type SnoozeError struct{ Delay time.Duration }

// Snooze returns an error that has the message redelivered after delay. It does not count as a
// failed attempt, unless delay is negative or longer than 69 years.
func Snooze(delay time.Duration) error { return &SnoozeError{delay} }

func (e *SnoozeError) Error() string { return fmt.Sprintf("snoozed for %v", e.Delay) }

// A WorkOption configures [Work].
type WorkOption func(*workSettings)

type workSettings struct {
	concurrency, buffer          int
	lease, handlerTimeout, grace time.Duration
	subscriber, key              string
	// middleware has elements of the type Middleware[T], because a WorkOption is not generic.
	middleware []any
}

// Concurrency sets the number of handlers that run at a time. The default is 1.
func Concurrency(n int) WorkOption { return func(s *workSettings) { s.concurrency = n } }

// Buffer sets the number of messages that the worker holds in addition to those being handled. A
// buffer of a few thousand is much faster for short handlers. The default is 0.
func Buffer(n int) WorkOption { return func(s *workSettings) { s.buffer = n } }

// Lease sets how long the broker waits for a worker that stops responding. The worker extends its
// leases after each third of this time, and at least every 5 seconds. The default is 1 minute.
func Lease(d time.Duration) WorkOption { return func(s *workSettings) { s.lease = d } }

// HandlerTimeout sets the deadline of a handler's context, after which the worker stops extending
// its lease. If the handler is still running a second later, its attempt fails and its result is
// ignored. It counts toward [Concurrency] until it returns. The default is 30 minutes.
func HandlerTimeout(d time.Duration) WorkOption {
	return func(s *workSettings) { s.handlerTimeout = d }
}

// Grace sets how long a shutdown waits for running handlers. The default is 25 seconds.
func Grace(d time.Duration) WorkOption { return func(s *workSettings) { s.grace = d } }

// Subscriber consumes from a topic or exchange as a durable subscriber, whose messages are kept
// while no worker runs. Without a name, the messages are kept only while the worker is connected.
func Subscriber(name string) WorkOption { return func(s *workSettings) { s.subscriber = name } }

// BindingKey selects the messages of an exchange.
func BindingKey(key string) WorkOption { return func(s *workSettings) { s.key = key } }

func newWorkSettings(options []WorkOption) (workSettings, error) {
	s := workSettings{
		concurrency: 1, lease: defaultLease,
		handlerTimeout: 30 * time.Minute, grace: 25 * time.Second,
	}
	for _, option := range options {
		option(&s)
	}
	switch {
	case s.concurrency < 1 || s.buffer < 0 || s.buffer > wire.PrefetchMax-s.concurrency:
		return s, invalid("worker: Concurrency must be at least 1, Buffer at least 0, " +
			"and their sum at most 65,535")
	case s.lease < 100*time.Millisecond || s.lease > 12*time.Hour:
		return s, invalid("worker: Lease is %v, but must be from 100ms to 12h", s.lease)
	case s.handlerTimeout <= 0 || s.grace < 0:
		return s, invalid("worker: HandlerTimeout must be positive, and Grace must not be negative")
	case s.subscriber != "" && !isName(s.subscriber):
		return s, invalid("worker: Subscriber must be at most 255 bytes without control characters")
	}
	return s, nil
}

// Work calls handle for the messages of a queue, topic or exchange until ctx ends. It uses its own
// connection, which it restores after a failure. Running handlers continue meanwhile for up to one
// [Lease]. A message whose payload cannot be decoded as a T is kept as a dead letter.
//
// When ctx ends, the worker returns the messages that it has not started, and waits for the running
// handlers for up to [Grace]. It then cancels them, waits up to 2 seconds and returns nil. Their
// messages are redelivered without counting a failed attempt. [Client.Close] shuts the worker down
// in the same way, but Work then returns [ErrClosed].
//
// Work returns an error if retrying cannot help, for example if the queue does not exist.
func Work[T any](
	ctx context.Context, c *Client, from string, handle Handler[T], options ...WorkOption,
) error {
	w, err := handle.worker(c, from, options)
	if err != nil {
		return err
	}
	return w.run(ctx)
}

// worker returns a worker that has not started.
func (h Handler[T]) worker(c *Client, from string, options []WorkOption) (*worker, error) {
	s, err := newWorkSettings(options)
	if err != nil {
		return nil, err
	}
	handle, err := compose(s.middleware, h)
	if err != nil {
		return nil, err
	}
	source, err := parseDestination(from, s.key)
	if err != nil {
		return nil, err
	}
	w := newWorker(c, from, source, s)
	w.handle = func(ctx context.Context, l *lease) (err error) {
		defer func() {
			if value := recover(); value != nil {
				stack := string(debug.Stack())
				err = &panicError{fmt.Sprintf("panic: %v", value), value, stack}
				w.log.Error("courant: the handler panicked", "stack", stack)
			}
		}()
		m, err := newMessage[T](c, &l.Delivery)
		if err != nil {
			return undecodableError{err}
		}
		m.lease = l
		l.outputs.worker, l.outputs.queue = &c.settings.endpoint, m.Queue()
		ctx = WithTrace(ctx, m.Headers.Text("traceparent"), m.Headers.Text("tracestate"))
		if tracer := c.settings.tracer; tracer != nil {
			var end func(error)
			ctx, end = tracer.StartHandler(ctx, from, &m.Properties)
			err = errors.New("the handler did not return")
			defer func() { end(err) }()
		}
		defer l.outputs.close()
		return l.outputs.conclude(ctx, handle(context.WithValue(ctx, outputsKey{}, &l.outputs), m))
	}
	return w, nil
}

// Consume runs [Work] for each topic or pattern, as the durable subscriber name. The options apply
// to each topic separately. If one worker fails, the others shut down.
func Consume[T any](
	ctx context.Context, c *Client, name string, topics []string,
	handle Handler[T], options ...WorkOption,
) error {
	if name == "" || len(topics) == 0 {
		return invalid("consumer: it needs a name and at least one topic")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	options = append([]WorkOption{Subscriber(name)}, options...)
	results := make(chan error)
	for _, topic := range topics {
		go func() { results <- Work(ctx, c, "topic:"+topic, handle, options...) }()
	}
	var err error
	for range topics {
		err = errors.Join(err, <-results)
		cancel()
	}
	return err
}
