package couranttest

// This file lists the jobs in a queue.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"example.com/courant"
	"example.com/courant/internal/testhook"
)

// A Job is a job that waits in a queue.
type Job[T any] struct {
	// Envelope has the headers, the other properties and the raw payload.
	courant.Envelope
	// Data is the decoded payload.
	Data T
	// ID is the argument for [courant.Client.JobStatus] and [courant.Client.Cancel].
	ID string
	// Attempts counts the failed attempts. A snooze does not raise it.
	Attempts int
	// State is [courant.JobReady], [courant.JobDelayed] or [courant.JobBlocked].
	State courant.JobState
	// Due is when a delayed job becomes ready.
	Due time.Time
}

var waiting = []courant.JobState{courant.JobReady, courant.JobDelayed, courant.JobBlocked}

// Jobs returns the ready, delayed and blocked jobs of a queue, such as "queue:orders", oldest first
// and without consuming them. A queue that does not exist has no jobs. The error matches
// [courant.ErrDecode] if a payload cannot be decoded as a T with the client's codecs.
func Jobs[T any](ctx context.Context, c *courant.Client, queue string) ([]Job[T], error) {
	if !strings.HasPrefix(queue, "queue:") {
		return nil, fmt.Errorf("%w queue %q: use queue:NAME", courant.ErrInvalid, queue)
	}
	var jobs []Job[T]
	for after := new(string); after != nil; {
		item, next, err := read(ctx, c, queue, *after)
		if errors.Is(err, courant.ErrNoSuchQueue) {
			return nil, nil
		} else if err != nil {
			return nil, fmt.Errorf("cannot list the jobs of %s: %w", queue, err)
		}
		if after = next; !slices.Contains(waiting, item.State) {
			continue
		}
		job := Job[T]{Envelope: item.envelope, ID: item.ID, Attempts: item.Failed, State: item.State}
		if item.State == courant.JobDelayed {
			job.Due = time.UnixMilli(item.Until)
		}
		if err := decode(c, &job.Envelope, &job.Data); err != nil {
			return nil, fmt.Errorf("job %s of %s: %w", job.ID, queue, err)
		}
		jobs = append(jobs, job)
	}
	return jobs, nil
}

func decode(c *courant.Client, e *courant.Envelope, target any) error {
	if err := testhook.Decode(c, e.Payload, e.ContentType, target); err != nil {
		return fmt.Errorf("%w: %w", courant.ErrDecode, err)
	}
	return nil
}

// listed is an item of the admin API's list of messages.
type listed struct {
	ID            string
	State         courant.JobState
	Until         int64
	Failed, Bytes int
	Message       json.RawMessage
	envelope      courant.Envelope
}

// read returns the message after a cursor, which is zero if there is none, and the next cursor. A
// list with an offset returns one message, with up to 1 MiB of its payload.
func read(ctx context.Context, c *courant.Client, queue, after string) (listed, *string, error) {
	request := map[string]any{"what": "messages", "of": queue}
	if after != "" {
		request["after"] = after
	}
	for partial := (listed{}); ; {
		var page struct {
			Items []listed
			Next  *string
		}
		payload := partial.envelope.Payload
		request["offset"] = len(payload)
		if err := testhook.Admin(ctx, c, "list", request, &page); err != nil {
			return listed{}, nil, err
		}
		if len(payload) > 0 && (len(page.Items) == 0 || page.Items[0].ID != partial.ID) {
			partial = listed{} // The message has left the queue between two of its parts.
			continue
		}
		if len(page.Items) == 0 {
			return listed{}, page.Next, nil
		}
		partial = page.Items[0]
		part, err := courant.DecodeEnvelope(courant.FormatJSON, partial.Message)
		if err != nil {
			return listed{}, nil, err
		}
		partial.envelope = *part
		partial.envelope.Payload = append(payload, part.Payload...)
		if len(part.Payload) == 0 || len(partial.envelope.Payload) >= partial.Bytes {
			return partial, page.Next, nil
		}
	}
}
