package courant

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	resultMax = 1 << 20
	resultTTL = 24 * time.Hour
	// resultPollsMax limits the polls in flight, since other requests wait behind them.
	resultPollsMax = 4
	// repeatPause is the time between the attempts to store a result.
	repeatPause = 100 * time.Millisecond
)

var (
	errNotOpen = &Error{502, "not-open", RetryNever, ""}
	errJobGone = errors.New("the job is no longer in its queue")
)

// endings explains the states in which no result will arrive.
var endings = map[JobState]string{
	JobDead:      "it was dead-lettered",
	JobCanceled:  "it was canceled",
	JobDiscarded: "it was discarded",
	JobAcked:     "it was acked, but its result was not stored, has expired or may not be read",
	JobUnknown: "the broker does not know this ID or has forgotten its outcome, or the user " +
		"lacks the consume permission for its queue",
}

// A NoResultError means that a job has ended without a stored result, or that the broker does not
// know it.
type NoResultError struct {
	ID     string
	Status JobStatus
}

func (e *NoResultError) Error() string {
	why := cmp.Or(endings[e.Status.State], "it is "+string(e.Status.State))
	return fmt.Sprintf("job %s has no result: %s", e.ID, why)
}

// Result waits for the value that a job's handler stores with [Message.Complete]. The ID is that of
// the job's [Confirm], or "key:KEY" as for [Client.JobStatus]. The returned message has only its
// Envelope and Data. Reading a result does not remove it.
//
// Result polls the broker until ctx ends, also across reconnects. If ctx has no deadline, the
// client's [Timeout] applies. The error is a [*NoResultError] if no result will arrive.
func Result[T any](ctx context.Context, c *Client, id string) (*Message[T], error) {
	result, err := c.awaitResult(ctx, id)
	if err != nil {
		return nil, err
	}
	envelope, err := DecodeEnvelope(FormatJSON, result.Message)
	if err != nil {
		return nil, err
	}
	if len(envelope.Payload) < result.Bytes {
		return nil, fmt.Errorf("%w: the result of job %s has %d bytes, and the limit is 1 MiB",
			ErrDecode, id, result.Bytes)
	}
	m := &Message[T]{Envelope: *envelope, client: c}
	if err := c.settings.codecs.decode(m.Payload, m.ContentType, &m.Data); err != nil {
		return m, fmt.Errorf("%w: %w", ErrDecode, err)
	}
	return m, nil
}

func (c *Client) awaitResult(ctx context.Context, id string) (*rawCopy, error) {
	ctx, cancel := c.limit(ctx)
	defer cancel()
	why, hasMetAlarm := "the broker did not reply", false
	for attempt, target := 1, id; ; attempt++ {
		var rejected *Error
		switch raw, err := c.pollResult(ctx, target); {
		case errors.As(err, &rejected) && rejected.Retry == RetryLater:
			why = err.Error()
		case err != nil:
			if ctx.Err() == nil && !errors.Is(err, context.DeadlineExceeded) {
				return nil, fmt.Errorf("cannot get the result of job %s: %w", id, err)
			}
		case raw.Result != nil:
			return raw.Result, nil
		case endings[raw.State] != "":
			status, err := raw.convert()
			if err != nil {
				return nil, err
			}
			return nil, &NoResultError{id, status}
		default:
			why, hasMetAlarm = "it is still "+string(raw.State), hasMetAlarm || raw.Alarm
			// A key costs the broker a scan once its deduplication window has ended.
			if strings.HasPrefix(target, "key:") && len(raw.Copies) > 0 {
				target = raw.Copies[0].FirstID
			}
		}
		if !sleep(ctx, backoff(attempt, 20*time.Millisecond, time.Second)) {
			cause := c.link.explain(stallError(ctx, hasMetAlarm))
			return nil, fmt.Errorf("no result for job %s (%s): %w", id, why, cause)
		}
	}
}

// pollResult waits for a slot and requests a job's result. The poll keeps its slot after ctx has
// ended, because the broker still has to process it.
func (c *Client) pollResult(ctx context.Context, id string) (*rawStatus, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	select {
	case c.resultPolls <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	var raw rawStatus
	done := make(chan error, 1)
	go func() {
		deadline, _ := ctx.Deadline()
		timeout := max(time.Until(deadline), c.settings.timeout)
		poll, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
		defer cancel()
		done <- c.admin(poll, "message_status", object{"id": id, "result": true}, &raw)
		<-c.resultPolls
	}()
	select {
	case err := <-done:
		return &raw, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Complete acks the message and stores value for [Result], in one transaction. The handler's own
// result then no longer affects the message. The encoded value can have at most 1 MiB.
//
// The value is published to the queue NAME/results, where NAME is [Message.Queue]. If that queue is
// missing, Complete creates it with a message TTL of 24 hours. The error matches [ErrLeaseLost] if
// the job was canceled or its lease has expired. After a lost connection, Complete retries until
// ctx ends or the worker cancels the handler.
//
// After [ErrOutcomeUnknown], you can call Complete again, and at most one value is stored. If the
// handler returns nil instead, the job runs again unless the commit was applied.
func (m *Message[T]) Complete(ctx context.Context, value any, options ...PublishOption) error {
	if err := m.complete(ctx, value, options); err != nil {
		return fmt.Errorf("cannot complete job %s: %w", m.ID, err)
	}
	return nil
}

func (m *Message[T]) complete(ctx context.Context, value any, options []PublishOption) error {
	c, queue := m.client, m.Queue()
	switch {
	case queue == "":
		return invalid("job: it must come from a worker of a queue, or from one with a Subscriber")
	case m.lease.isAcked():
		return invalid("job: it has already been acked")
	}
	var result draft
	for _, option := range options {
		option(&result)
	}
	payload, contentType, err := c.settings.codecs.encode(value, result.ContentType)
	if err != nil {
		return invalid("result: %w", err)
	}
	if len(payload) > resultMax {
		return invalid("result: it has %d bytes, and the limit is 1 MiB. Store it elsewhere, and "+
			"complete the job with a reference to it", len(payload))
	}
	result.ContentType = contentType
	err = m.storeResult(ctx, payload, &result)
	if err != nil && m.lease.mayHaveResult() && !errors.Is(err, ErrOutcomeUnknown) {
		err = fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	}
	if err != nil && (errors.Is(err, errNotOpen) || errors.Is(context.Cause(ctx), ErrLeaseLost)) {
		m.lease.lose()
		if !errors.Is(err, ErrOutcomeUnknown) {
			return ErrLeaseLost
		}
		return fmt.Errorf("%w: %w", ErrLeaseLost, err)
	}
	return err
}

// storeResult repeats the commit after a lost connection. Only the job's current delivery can
// commit, so a repeat cannot store a second result.
func (m *Message[T]) storeResult(ctx context.Context, payload []byte, result *draft) error {
	for isRepeat := false; ; isRepeat = true {
		before, _ := m.lease.state()
		wasUnknown := isRepeat && m.lease.mayHaveResult()
		err := m.commitResult(ctx, payload, result)
		after, isOver := m.lease.state()
		if errors.Is(err, errJobGone) {
			if !m.lease.mayHaveResult() {
				return errNotOpen
			}
			m.lease.assumeAcked()
			return nil
		}
		canRepeat := isLost(err) || (before == nil || before != after) && canFollowDisconnect(err)
		if err == nil || !canRepeat && !wasUnknown && !errors.Is(err, ErrLeaseLost) {
			return err
		}
		if !canRepeat || isOver || !sleep(ctx, repeatPause) {
			m.lease.forfeit()
			return err
		}
	}
}

func canFollowDisconnect(err error) bool {
	return errors.Is(err, ErrLeaseLost) || errors.Is(err, errNotOpen) ||
		errors.Is(err, ErrNoLeader) || errors.Is(err, context.DeadlineExceeded)
}

func (m *Message[T]) commitResult(ctx context.Context, payload []byte, result *draft) error {
	c, results := m.client, m.Queue()+"/results"
	firstID, err := m.findJob(ctx)
	if err != nil {
		return err
	}
	if current, _ := m.lease.state(); current == nil {
		return ErrLeaseLost
	}
	if err := m.lease.worker.declareResults(ctx, results); err != nil {
		return err
	}
	result.CorrelationID = firstID
	tx := &Transaction{client: c, storesResult: true}
	tx.Publish(ctx, "queue:"+results, payload, func(d *draft) { *d = *result })
	tx.Ack(m)
	if err = tx.Commit(ctx); err != nil {
		m.lease.worker.declareDenied.Store(false)
	}
	// A commit that timed out can be applied just before this one, which then fails.
	if errors.Is(err, errNotOpen) && m.lease.mayHaveResult() {
		if _, gone := m.findJob(ctx); errors.Is(gone, errJobGone) {
			return gone
		}
	}
	return err
}

// findJob returns the ID under which the job was first published, or errJobGone.
func (m *Message[T]) findJob(ctx context.Context) (string, error) {
	var status rawStatus
	request := jobRequest(m.ID.String(), InQueue(m.Queue()))
	if err := m.client.admin(ctx, "message_status", request, &status); err != nil {
		return "", err
	}
	if !slices.ContainsFunc(status.Copies, func(c rawCopy) bool { return c.State != JobRetained }) {
		return "", errJobGone
	}
	return status.Copies[0].FirstID, nil
}

// declareResults runs for each result, because a publish could recreate a deleted queue without
// its TTL.
func (w *worker) declareResults(ctx context.Context, name string) error {
	if w.declareDenied.Load() {
		return nil
	}
	settings := QueueSettings{Durable: Ptr(true), MessageTTL: resultTTL, DeadLetter: "none"}
	err := w.client.DeclareQueue(ctx, name, settings)
	if errors.Is(err, ErrNotAllowed) {
		w.declareDenied.Store(true)
	} else if !errors.Is(err, ErrDeclaredOtherwise) {
		return err
	}
	return nil
}
