package courant

import (
	"context"
	"encoding/json"
	"fmt"
	"time"
)

// A JobState tells where a job is, or how it ended. A newer broker can return other values.
type JobState string

// The states of a job.
const (
	JobReady     JobState = "ready"     // It can be delivered.
	JobDelayed   JobState = "delayed"   // Its delivery time or its next retry is in the future.
	JobBlocked   JobState = "blocked"   // An earlier message has the same ordering key.
	JobDelivered JobState = "delivered" // A consumer holds it.
	JobLeaving   JobState = "leaving"   // It is being moved or dead-lettered.
	JobDead      JobState = "dead"      // It is a dead letter.
	JobAcked     JobState = "acked"     // A consumer acked it.
	JobCanceled  JobState = "canceled"  // It was canceled.
	JobDiscarded JobState = "discarded" // It was removed for another cause, such as its TTL.
	JobUnknown   JobState = "unknown"   // The broker does not know the ID, or has forgotten it.
	JobRetained  JobState = "retained"  // A [JobCopy] was acked, and is kept for a rewind.
)

// A JobStatus is the state and the history of a job.
type JobStatus struct {
	State JobState
	// Copies are the job's messages that are still in a queue.
	Copies []JobCopy
	// Events are those that the broker remembers, oldest first.
	Events []JobEvent
	// Since is the time back to which the broker remembers outcomes.
	Since time.Time
}

// A JobCopy is a job's message in one queue.
type JobCopy struct {
	Queue string
	// ID changes when the message is dead-lettered, moved or redriven. FirstID is the ID that its
	// publisher received.
	ID, FirstID string
	State       JobState
	// Enqueued is when the message entered the queue, and Until is when a delayed one becomes ready.
	Enqueued, Until time.Time
	// Deliveries counts all attempts, and Failed those that failed.
	Deliveries, Failed int
	// Reason is the text that a consumer gave for the latest failure.
	Reason string
	// Bytes is the size of the whole payload.
	Bytes int
	// Preview has the properties and the first 1 KiB of the payload.
	Preview Envelope
}

// A JobEvent is a step in a job's history. Cause, Consumer and Reason can be empty.
type JobEvent struct {
	// Time is approximate for an ack.
	Time  time.Time
	Queue string
	// Event is "failed", "dead_lettered", "moved", "canceled", "discarded" or "acked". A newer
	// broker can return other values.
	Event string
	// Cause is the broker's name for the cause, such as "nacked" or "expired".
	Cause    string
	Consumer string
	// Reason is the text of the consumer's error.
	Reason string
}

// A JobFailure is a failed attempt. The fields that its worker or broker did not record are zero.
type JobFailure struct {
	Time  time.Time
	Queue string
	// Reason is the text of the handler's error.
	Reason string
	// Stack is that error with its causes and any stack trace.
	Stack string
	// Host is the worker's host name.
	Host string
	// Duration is how long the handler ran.
	Duration time.Duration

	_ struct{} // Literals need keys, so that fields can be added.
}

// A JobOption configures [Client.JobStatus], [Client.JobFailures] and [Client.Cancel].
type JobOption func(*jobSettings)

type jobSettings struct{ queue *string }

// InQueue restricts a call to the queue with this name. That is cheaper, and selects one copy of a
// message that was routed to several queues.
func InQueue(name string) JobOption { return func(s *jobSettings) { s.queue = &name } }

func jobRequest(id string, options ...JobOption) object {
	var s jobSettings
	for _, option := range options {
		option(&s)
	}
	return object{"id": id, "queue": s.queue}
}

// JobStatus looks up a job in all queues that the user may consume from. The ID is that of its
// [Confirm], also after the job was dead-lettered, moved or redriven.
//
// The ID "key:KEY" selects the newest job that was published with the [Dedup] key KEY. If several
// queues have that key, the call fails with the error "ambiguous" unless it has [InQueue].
func (c *Client) JobStatus(
	ctx context.Context, id string, options ...JobOption,
) (JobStatus, error) {
	var raw rawStatus
	if err := c.admin(ctx, "message_status", jobRequest(id, options...), &raw); err != nil {
		return JobStatus{}, err
	}
	return raw.convert()
}

// JobFailures returns the failed attempts of a job that the broker remembers, oldest first. It
// takes the arguments of [Client.JobStatus].
func (c *Client) JobFailures(
	ctx context.Context, id string, options ...JobOption,
) ([]JobFailure, error) {
	var raw struct {
		Failures []struct {
			Time          unixMilli
			Queue, Reason string
			failureDetails
		}
	}
	if err := c.admin(ctx, "message_status", jobRequest(id, options...), &raw); err != nil {
		return nil, err
	}
	var failures []JobFailure
	for _, f := range raw.Failures {
		failures = append(failures, JobFailure{
			Time: f.Time.time(), Queue: f.Queue, Reason: f.Reason,
			Stack: f.Stack, Host: f.Host, Duration: time.Duration(f.DurationMS) * time.Millisecond,
		})
	}
	return failures, nil
}

// Cancel removes every copy of a job, frees its [Dedup] key, and reports whether there was a copy.
// It takes the arguments of [Client.JobStatus]. The context of a running handler ends with the
// cause [ErrLeaseLost], and [Message.IsCanceled] then reports true. If the connection is lost
// before the reply, the error matches [ErrOutcomeUnknown].
func (c *Client) Cancel(ctx context.Context, id string, options ...JobOption) (bool, error) {
	var result struct{ Messages int64 }
	err := c.admin(ctx, "cancel", jobRequest(id, options...), &result)
	return result.Messages > 0, err
}

// rawStatus is the response to message_status. Its own fields hide those of the embedded types.
type rawStatus struct {
	State  JobState
	Copies []rawCopy
	Events []struct {
		JobEvent
		Time unixMilli
	}
	Since  unixMilli
	Result *rawCopy
	Alarm  bool
}

type rawCopy struct {
	JobCopy
	FirstID         string `json:"first_id"`
	Enqueued, Until unixMilli
	Message         json.RawMessage
}

type unixMilli int64

func (ms unixMilli) time() time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(ms))
}

func (raw *rawStatus) convert() (JobStatus, error) {
	status := JobStatus{State: raw.State, Since: raw.Since.time()}
	for _, each := range raw.Copies {
		preview, err := DecodeEnvelope(FormatJSON, each.Message)
		if err != nil {
			return JobStatus{}, fmt.Errorf("cannot read message %s: %w", each.ID, err)
		}
		converted := each.JobCopy
		converted.FirstID, converted.Preview = each.FirstID, *preview
		converted.Enqueued, converted.Until = each.Enqueued.time(), each.Until.time()
		status.Copies = append(status.Copies, converted)
	}
	for _, each := range raw.Events {
		each.JobEvent.Time = each.Time.time()
		status.Events = append(status.Events, each.JobEvent)
	}
	return status, nil
}

// IsCanceled reports whether the broker has announced that this job was canceled. A broker of
// release 0.4.0 does not announce it.
func (m *Message[T]) IsCanceled() bool {
	return m.lease != nil && m.lease.jobCanceled.Load()
}
