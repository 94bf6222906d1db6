package courant

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"time"
)

// A FullMode is what a [Publisher] does with a new message when its queue is full.
type FullMode uint8

// The modes for [WhenFull].
const (
	Block   FullMode = iota // Wait for capacity.
	DropNew                 // Drop the new message.
	DropOld                 // Drop the oldest unconfirmed message.
	Fail                    // Return ErrPublisherFull.
)

// A PublisherOption configures a [Publisher].
type PublisherOption func(*publisherSettings)

type publisherSettings struct {
	queueSize, retries, connections int
	whenFull                        FullMode
	rate                            float64
	onError                         func(*PublishError)
}

// QueueSize limits the number of unconfirmed messages. The default is 1,000.
func QueueSize(n int) PublisherOption { return func(s *publisherSettings) { s.queueSize = n } }

// WhenFull sets what happens when the queue is full. The default is [Block].
func WhenFull(mode FullMode) PublisherOption {
	return func(s *publisherSettings) { s.whenFull = mode }
}

// Rate limits the number of messages that are sent per second. By default there is no limit.
func Rate(perSecond float64) PublisherOption {
	return func(s *publisherSettings) { s.rate = perSecond }
}

// MaxRetries limits how often a message is resent after a lost connection or a temporary error,
// such as a full queue. Waiting for a connection or a blocked broker does not count. The default
// is 3.
func MaxRetries(n int) PublisherOption { return func(s *publisherSettings) { s.retries = n } }

// Connections spreads the messages over n connections. Only messages with the same [Ordering] key
// then stay in order. The default is 1.
func Connections(n int) PublisherOption { return func(s *publisherSettings) { s.connections = n } }

// OnError calls report for each message that fails. Dropped messages are only counted. The function
// can be called concurrently, and must not block or call the publisher's Flush or Close. A panic
// in it is logged. The default logs a warning.
func OnError(report func(*PublishError)) PublisherOption {
	return func(s *publisherSettings) { s.onError = report }
}

// PublisherStats holds the totals of a [Publisher].
type PublisherStats struct {
	Pending, Confirmed, Dropped, Failed int64
}

// A Publisher sends messages in the background over its own connections. It is safe for concurrent
// use.
type Publisher struct {
	publisherSettings
	client *Client
	links  []*link
	// slots has an element for each message in the queue.
	slots  chan struct{}
	finish func(*outgoing)

	mu      sync.Mutex
	stats   PublisherStats
	serial  uint64
	flushes map[*flush]struct{}
	closed  bool
	// failure is the first of the failures that Flush has not reported yet.
	failure    error
	unreported int
}

// A flush waits for the messages up to a serial number.
type flush struct {
	last uint64
	open int64
	done chan struct{}
	// since is when the flush began, or when the latest of its messages had its outcome.
	since time.Time
}

// NewPublisher starts a publisher, which connects in the background. Call [Publisher.Close] to
// send its remaining messages.
func (c *Client) NewPublisher(options ...PublisherOption) (*Publisher, error) {
	s := publisherSettings{queueSize: 1000, retries: 3, connections: 1}
	for _, option := range options {
		option(&s)
	}
	switch {
	case s.queueSize < 1 || s.connections < 1:
		return nil, invalid("publisher: QueueSize and Connections must be at least 1")
	case s.retries < 0 || !(s.rate >= 0):
		return nil, invalid("publisher: MaxRetries and Rate must not be negative")
	case s.whenFull > Fail:
		return nil, invalid("publisher: WhenFull must be Block, DropNew, DropOld or Fail")
	}
	p := &Publisher{
		publisherSettings: s, client: c,
		slots: make(chan struct{}, s.queueSize), flushes: map[*flush]struct{}{},
	}
	p.finish = p.record
	policy := sendPolicy{retries: s.retries, retryLater: true, window: s.queueSize}
	if s.rate > 0 {
		policy.pace = &pacer{perSecond: s.rate}
	}
	ignore := func(*conn, byte, []byte) error { return nil }
	for range s.connections {
		l := newLink(c.settings, newSender(policy), ignore, func(*conn) {})
		l.start(c.life, nil)
		p.links = append(p.links, l)
	}
	c.publishers.Store(p, nil)
	return p, nil
}

// Publish queues a copy of a message and returns without waiting for the broker. It waits only if
// the queue is full in the mode [Block], until ctx ends. A later failure is reported to [OnError]
// and by [Publisher.Flush].
func (p *Publisher) Publish(
	ctx context.Context, to string, value any, options ...PublishOption,
) error {
	m, err := p.client.prepare(ctx, to, value, options)
	if err != nil {
		return err
	}
	if err = p.reserve(ctx, m.lane); err == nil {
		err = p.admit(m)
	}
	if err == nil {
		if p.whenFull == Block || p.whenFull == Fail {
			m.outputs, m.jobQueue = beginOutput(ctx), p.client.jobQueue(ctx)
		}
		p.lane(m.lane, m.serial).add(m)
		return nil
	}
	if err = m.end(err); !errors.Is(err, errDropped) {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stats.Dropped++
	return nil
}

func (p *Publisher) lane(hash uint32, serial uint64) *sender {
	if hash != 0 {
		serial = uint64(hash)
	}
	return p.links[serial%uint64(len(p.links))].sender
}

// reserve takes a slot in the queue.
func (p *Publisher) reserve(ctx context.Context, hash uint32) error {
	for {
		select {
		case p.slots <- struct{}{}:
			return nil
		default:
		}
		switch p.whenFull {
		case Block:
			start := time.Now()
			select {
			case p.slots <- struct{}{}:
				return nil
			case <-ctx.Done():
				return fmt.Errorf("%w: %w", waitError(ctx, start), ErrPublisherFull)
			}
		case DropNew:
			return errDropped
		case Fail:
			if slices.ContainsFunc(p.links, (*link).isObstructed) {
				return stalledError{ErrPublisherFull}
			}
			return ErrPublisherFull
		}
		// The new message inherits the slot of the one that it evicts.
		p.mu.Lock()
		serial := p.serial + 1
		p.mu.Unlock()
		if p.lane(hash, serial).evict() {
			return nil
		}
		for _, l := range p.links {
			if l.sender.evict() {
				return nil
			}
		}
		// All slots belong to messages that are just entering or leaving the queue.
		runtime.Gosched()
	}
}

func (p *Publisher) admit(m *outgoing) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.client.life.Err() != nil {
		<-p.slots
		return ErrClosed
	}
	p.serial++
	p.stats.Pending++
	m.serial, m.finish = p.serial, p.finish
	return nil
}

// record accounts for the outcome of a message.
func (p *Publisher) record(m *outgoing) {
	if !m.evicted {
		<-p.slots
	}
	err := m.end(m.err)
	dropped := err != nil && errors.Is(err, errDropped)
	if err != nil && !dropped {
		p.report(err)
	}
	if err != nil && (p.onError == nil || isTrouble(err)) {
		m.outputs.end(err)
	} else {
		m.outputs.end(nil)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stats.Pending--
	switch {
	case err == nil:
		p.stats.Confirmed++
	case dropped:
		p.stats.Dropped++
	default:
		p.stats.Failed++
		if p.unreported++; p.failure == nil {
			p.failure = err
		}
	}
	for f := range p.flushes {
		if m.serial <= f.last {
			f.since = time.Now()
			if f.open--; f.open == 0 {
				close(f.done)
			}
		}
	}
}

func (p *Publisher) report(err error) {
	if p.onError == nil {
		p.client.settings.log.Warn("courant: a message failed", "error", err)
	} else if failure := (*PublishError)(nil); errors.As(err, &failure) {
		// This goroutine belongs to the publisher, so the caller could not recover.
		defer func() {
			if value := recover(); value != nil {
				p.client.settings.log.Error("courant: OnError panicked",
					"panic", value, "stack", string(debug.Stack()))
			}
		}()
		p.onError(failure)
	}
}

// Flush waits until each message that was queued before the call has been confirmed, has failed or
// has been dropped. If messages have failed since the previous Flush, it returns an error that
// wraps the first [*PublishError]. Only ctx limits the wait.
func (p *Publisher) Flush(ctx context.Context) error {
	if err := p.wait(ctx); err != nil {
		return err
	}
	return p.takeFailures()
}

// wait returns an error if ctx ends before the queued messages have their outcomes.
func (p *Publisher) wait(ctx context.Context) error {
	p.mu.Lock()
	f := &flush{last: p.serial, open: p.stats.Pending, done: make(chan struct{}), since: time.Now()}
	p.flushes[f] = struct{}{}
	if f.open == 0 {
		close(f.done)
	}
	p.mu.Unlock()
	select {
	case <-f.done:
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.flushes, f)
	if f.open > 0 {
		return fmt.Errorf("cannot flush (unconfirmed messages: %d): %w",
			f.open, p.links[0].explain(waitError(ctx, f.since)))
	}
	return nil
}

// drain stops accepting messages, and waits for the queued ones.
func (p *Publisher) drain(ctx context.Context) error {
	defer p.client.publishers.Delete(p)
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	return p.wait(ctx)
}

func (p *Publisher) takeFailures() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	failure, count := p.failure, p.unreported
	p.failure, p.unreported = nil, 0
	if count > 1 {
		return fmt.Errorf("%d messages failed; the first: %w", count, failure)
	}
	return failure
}

// Close stops accepting messages, flushes and disconnects. If ctx ends first, the remaining
// messages fail with [ErrClosed]. If ctx has no deadline, the client's [Timeout] applies.
func (p *Publisher) Close(ctx context.Context) error {
	ctx, cancel := p.client.limit(ctx)
	defer cancel()
	err := p.drain(ctx)
	if err == nil {
		err = p.takeFailures()
	}
	for _, l := range p.links {
		l.stop()
	}
	for _, l := range p.links {
		<-l.life.Done()
	}
	return err
}

// Stats returns the publisher's totals.
func (p *Publisher) Stats() PublisherStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stats
}
