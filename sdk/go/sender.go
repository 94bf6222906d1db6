package courant

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"example.com/courant/internal/wire"
)

const (
	// frameBytes is the size at which a PUBLISH frame takes no more messages.
	frameBytes = 128 << 10
	// windowBytes is the amount of unconfirmed data at which a sender waits.
	windowBytes = 8 << 20
)

var errDropped = errors.New("dropped")

// A sendPolicy holds the rules in which a Client and a Publisher differ.
type sendPolicy struct {
	retries int
	// retryLater also retries errors such as a full queue.
	retryLater bool
	// window limits the number of messages in flight.
	window int
	pace   *pacer
}

var clientPolicy = sendPolicy{retries: math.MaxInt, window: math.MaxInt}

// A sender keeps the unconfirmed messages of one link in a list, in publish order. The messages
// before next have been sent. A resend waits until nothing is in flight and then moves next back
// to the head, so it preserves the order.
type sender struct {
	sendPolicy
	wake chan struct{}

	mu                    sync.Mutex
	head, next, tail      *outgoing
	inFlight, flightBytes int
	// If rewind is set, the sender starts again from head, but not before resumeAt.
	rewind   bool
	resumeAt time.Time
	err      error
}

func newSender(policy sendPolicy) *sender {
	return &sender{sendPolicy: policy, wake: make(chan struct{}, 1)}
}

// add queues a message. The sender calls its finish function exactly once, without a lock.
func (s *sender) add(m *outgoing) {
	s.mu.Lock()
	if m.err = s.err; m.err != nil {
		m.finished = true
		s.mu.Unlock()
		m.finish(m)
		return
	}
	if m.before, m.listed = s.tail, true; s.tail == nil {
		s.head = m
	} else {
		s.tail.after = m
	}
	s.tail = m
	if s.next == nil {
		s.next = m
		notify(s.wake)
	}
	s.mu.Unlock()
}

func (s *sender) unlist(m *outgoing) {
	if !m.listed {
		return
	}
	if s.next == m {
		s.next = m.after
	}
	if m.before == nil {
		s.head = m.after
	} else {
		m.before.after = m.after
	}
	if m.after == nil {
		s.tail = m.before
	} else {
		m.after.before = m.before
	}
	m.before, m.after, m.listed = nil, nil, false
}

func (s *sender) conclude(m *outgoing, err error) {
	s.unlist(m)
	m.finished, m.err = true, err
}

// cancel fails a message, unless it already has an outcome.
func (s *sender) cancel(m *outgoing, err error) {
	s.mu.Lock()
	open := !m.finished
	if open {
		if m.err != nil {
			err = fmt.Errorf("%w; the last attempt failed: %s", err, m.err.Error())
		}
		m.unknown = m.unknown || m.inFlight
		s.conclude(m, err)
	}
	s.mu.Unlock()
	if open {
		m.finish(m)
	}
}

// evict removes the oldest message, and reports whether there was one. A message that is in flight
// keeps its chance of a confirm, but is not resent.
func (s *sender) evict() bool {
	s.mu.Lock()
	m := s.head
	if m == nil {
		s.mu.Unlock()
		return false
	}
	s.unlist(m)
	m.evicted = true
	unsent := !m.inFlight
	if unsent {
		s.conclude(m, errDropped)
	}
	s.mu.Unlock()
	if unsent {
		m.finish(m)
	}
	return true
}

// failAll fails the queued messages with err, and later ones with final unless that is nil. Nothing
// is in flight, because the last connection has ended.
func (s *sender) failAll(err, final error) {
	var failed []*outgoing
	s.mu.Lock()
	for s.err = final; s.head != nil; s.conclude(s.head, err) {
		failed = append(failed, s.head)
	}
	s.mu.Unlock()
	for _, m := range failed {
		m.finish(m)
	}
}

// resume ends the wait before a resend.
func (s *sender) resume() {
	s.mu.Lock()
	s.resumeAt = time.Time{}
	s.mu.Unlock()
	notify(s.wake)
}

// serve sends messages until the connection or ctx ends.
func (s *sender) serve(ctx context.Context, c *conn) {
	for {
		var due <-chan time.Time
		if wait := s.pump(c); wait > 0 {
			due = time.After(wait)
		}
		select {
		case <-s.wake:
		case <-due:
		case <-c.done:
			return
		case <-ctx.Done():
			return
		}
	}
}

// pump sends all that it may. It returns the time until it may send more, or 0 if that depends on
// a new message or a reply.
func (s *sender) pump(c *conn) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rewind {
		if wait := time.Until(s.resumeAt); wait > 0 || s.inFlight > 0 {
			return max(wait, 0)
		}
		s.next, s.rewind = s.head, false
	}
	for s.next != nil && s.inFlight < s.window && s.flightBytes < windowBytes {
		count := s.frameLength()
		if s.pace != nil {
			var wait time.Duration
			if count, wait = s.pace.take(count); count == 0 {
				return wait
			}
		}
		if !s.sendFrame(c, count) {
			break
		}
	}
	return 0
}

// frameLength returns the number of messages from next on that can share a frame.
func (s *sender) frameLength() int {
	first, limit := s.next, min(wire.BatchMax, s.window-s.inFlight)
	count, size := 1, len(first.data)
	for m := first.after; m != nil && count < limit; m = m.after {
		isAlike := m.flags == first.flags && m.to == first.to && m.jobQueue == first.jobQueue
		if size += len(m.data); size > frameBytes || !isAlike {
			break
		}
		count++
	}
	return count
}

func (s *sender) sendFrame(c *conn, count int) bool {
	batch, open := make([]*outgoing, count), count
	for i, m := 0, s.next; i < count; i, m = i+1, m.after {
		batch[i] = m
	}
	sent := c.send(func(b []byte, req uint32) []byte {
		start := len(b)
		b = wire.BeginOutput(b, req, batch[0].flags, batch[0].to, c.named(batch[0].jobQueue))
		for _, m := range batch {
			b = append(b, m.data...)
		}
		return wire.End(b, start)
	}, func(r reply) bool {
		open -= s.apply(batch, r)
		return open == 0
	})
	if sent {
		for _, m := range batch {
			m.inFlight = true
			s.flightBytes += len(m.data)
		}
		s.next, s.inFlight = batch[count-1].after, s.inFlight+count
	}
	return sent
}

// apply records a reply, and returns the number of messages in the batch that it covered.
func (s *sender) apply(batch []*outgoing, r reply) (covered int) {
	if r.count > 0 {
		batch = batch[min(r.index, len(batch)):min(r.index+r.count, len(batch))]
	}
	finished := make([]*outgoing, 0, len(batch))
	s.mu.Lock()
	for i, m := range batch {
		if m == nil {
			continue
		}
		batch[i], m.inFlight = nil, false
		covered, s.inFlight, s.flightBytes = covered+1, s.inFlight-1, s.flightBytes-len(m.data)
		switch {
		case m.finished:
			continue
		case r.err == nil:
			m.confirm = r.confirm
			m.confirm.ID.number += uint64(i)
			s.conclude(m, nil)
		case s.retry(m, r.err):
			continue
		case m.evicted:
			s.conclude(m, errDropped)
		default:
			s.conclude(m, r.err)
		}
		finished = append(finished, m)
	}
	s.mu.Unlock()
	notify(s.wake)
	for _, m := range finished {
		m.finish(m)
	}
	return covered
}

// retry schedules a resend, if the error and the policy allow one.
func (s *sender) retry(m *outgoing, err error) bool {
	var wait time.Duration
	switch {
	case isLost(err):
		m.unknown = true
		m.failures++
	case errors.Is(err, ErrMemoryAlarm) || errors.Is(err, ErrDiskFull):
		wait = time.Second // UNBLOCKED ends the wait early.
	case isAlarm(err) || errors.Is(err, ErrNoLeader):
		wait = 200 * time.Millisecond
	case s.retryLater && !isPermanent(err):
		m.failures++
		wait = backoff(m.failures, 100*time.Millisecond, 5*time.Second)
	default:
		return false
	}
	if m.evicted || m.failures > s.retries {
		return false
	}
	m.err, s.rewind, s.resumeAt = err, true, time.Now().Add(wait)
	return true
}

// A pacer is a token bucket that holds 20 ms worth of messages, to make up for late timers.
type pacer struct {
	perSecond float64

	mu      sync.Mutex
	tokens  float64
	updated time.Time
}

// take grants up to count messages. If it grants none, it returns the time until it will.
func (p *pacer) take(count int) (int, time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.tokens = min(p.tokens+now.Sub(p.updated).Seconds()*p.perSecond, 1+p.perSecond/50)
	p.updated = now
	if p.tokens < 1 {
		seconds := min((1-p.tokens)/p.perSecond, 3600)
		return 0, max(time.Duration(seconds*float64(time.Second)), time.Millisecond)
	}
	count = int(min(float64(count), p.tokens))
	p.tokens -= float64(count)
	return count, 0
}
