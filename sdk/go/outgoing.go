package courant

import (
	"context"
	"errors"
	"hash/fnv"
	"time"

	"example.com/courant/internal/wire"
)

// A Level is how far a message has gone when the broker confirms it.
type Level uint8

// The confirm levels.
const (
	Committed Level = iota // The message is synced to disk.
	Written                // The message is in the write-ahead log, but not yet synced.
	Memory                 // The message is in the broker's memory.
)

// A Confirm is the broker's receipt for a message.
type Confirm struct {
	ID    MessageID
	Level Level
	// Queues is the number of queues that received the message. It is 0 if no queue is bound.
	Queues int
	// Duplicate is true if an earlier message had the same [Dedup] key. Nothing was published,
	// and ID is that of the earlier message.
	Duplicate bool
}

// A PublishOption sets a property of a message, or how it is published.
type PublishOption func(*draft)

type draft struct {
	Properties
	key       string
	level     Level
	transient bool
}

// WithProperties sets all properties at once. Later options override them.
func WithProperties(p Properties) PublishOption {
	return func(d *draft) {
		d.Properties = p
		d.Headers, d.UserID = p.Headers[:len(p.Headers):len(p.Headers)], ""
	}
}

// Dedup sets the deduplication key. The broker discards the message if it has recently seen the
// key, which makes resending safe.
func Dedup(key string) PublishOption { return func(d *draft) { d.DedupKey = key } }

// Ordering sets the ordering key. Messages with the same key are handled one at a time, in order.
func Ordering(key string) PublishOption { return func(d *draft) { d.OrderingKey = key } }

// RoutingKey sets the key by which an exchange routes the message.
func RoutingKey(key string) PublishOption { return func(d *draft) { d.key = key } }

// Delay postpones the delivery.
func Delay(delay time.Duration) PublishOption { return func(d *draft) { d.Delay = delay } }

// DeliverAt sets the earliest time of delivery.
func DeliverAt(t time.Time) PublishOption { return func(d *draft) { d.DeliverAt = t } }

// TTL expires the message if it is still in a queue after this time.
func TTL(ttl time.Duration) PublishOption { return func(d *draft) { d.TTL = ttl } }

// Priority sets the priority. Higher priorities are delivered first, up to the queue's
// MaxPriority, which is 31 by default.
func Priority(priority uint8) PublishOption { return func(d *draft) { d.Priority = priority } }

// Header adds a header. See [HeaderField] for the allowed values.
func Header(name string, value any) PublishOption {
	return func(d *draft) { d.Headers = append(d.Headers, HeaderField{name, value}) }
}

// ContentType sets the content type, which also selects the codec.
func ContentType(contentType string) PublishOption {
	return func(d *draft) { d.ContentType = contentType }
}

// MessagePack encodes the value as MessagePack instead of JSON.
func MessagePack() PublishOption { return ContentType(ContentTypeMessagePack) }

// ConfirmAt requests an earlier confirm than [Committed]. A crash can then lose the message.
func ConfirmAt(level Level) PublishOption { return func(d *draft) { d.level = level } }

// Transient publishes a message that does not have to survive a restart of the broker.
func Transient() PublishOption { return func(d *draft) { d.transient = true } }

func (d *draft) flags() (flags byte) {
	switch d.level {
	case Written:
		flags = wire.Written
	case Memory:
		flags = wire.Memory
	}
	if d.transient {
		flags |= wire.Transient
	}
	return flags
}

// outgoing is an encoded message on its way to the broker.
type outgoing struct {
	to wire.Destination
	// data is the message as it appears in a PUBLISH frame with these flags.
	data    []byte
	endSpan func(error)
	finish  func(*outgoing)
	// outputs is set if the ack of a job waits for this message.
	outputs *outputs
	// jobQueue is set for a message of a handler.
	jobQueue string
	serial   uint64
	// lane is a hash of the ordering key, or 0 if there is none.
	lane  uint32
	flags byte

	// The sender's lock guards the other fields until it calls finish.
	listed, inFlight, evicted, finished, unknown bool

	failures      int
	before, after *outgoing
	confirm       Confirm
	err           error
}

// prepare validates and encodes a message, because the broker rejects a whole frame if one of its
// messages is malformed.
func (c *Client) prepare(
	ctx context.Context, to string, value any, options []PublishOption,
) (*outgoing, error) {
	var d draft
	tracer := c.settings.tracer
	m := &outgoing{}
	if len(options) > 0 || tracer != nil {
		// Only this copy escapes to the heap.
		shared := &draft{}
		for _, option := range options {
			option(shared)
		}
		if tracer != nil {
			m.endSpan = tracer.StartPublish(ctx, to, &shared.Properties)
		}
		d = *shared
	}
	d.Headers = inheritTrace(ctx, d.Headers)
	if err := m.encode(to, value, &d, c.settings.codecs); err != nil {
		if m.endSpan != nil {
			m.endSpan(err)
		}
		return nil, err
	}
	return m, nil
}

func (m *outgoing) encode(to string, value any, d *draft, codecs codecs) (err error) {
	if m.to, err = parseDestination(to, d.key); err != nil {
		return err
	}
	var payload []byte
	if payload, d.ContentType, err = codecs.encode(value, d.ContentType); err != nil {
		return invalid("payload: %w", err)
	}
	var scratch [128]byte
	properties, err := d.appendTo(scratch[:0])
	switch {
	case err != nil:
		return invalid("message: %w", err)
	case len(payload) > wire.PayloadMax:
		return invalid("payload: it has %d bytes, and the limit is 16 MiB", len(payload))
	case len(properties) > wire.PropertiesMax || len(d.Headers) > wire.HeadersMax:
		return invalid("message: the limit is 256 headers and 64 KiB of properties")
	case d.Delay != 0 && !d.DeliverAt.IsZero():
		return invalid("message: specify Delay or DeliverAt, but not both")
	}
	if m.flags = d.flags(); len(properties) > 0 {
		m.flags |= wire.HasProperties
	}
	m.data = make([]byte, 0, 6+len(properties)+len(payload))
	m.data = wire.AppendMessage(m.data, m.flags, properties, payload)
	if d.OrderingKey != "" {
		hash := fnv.New32a()
		_, _ = hash.Write([]byte(d.OrderingKey))
		m.lane = max(hash.Sum32(), 1)
	}
	return nil
}

// end ends the message's span, and converts a failure to a *PublishError.
func (m *outgoing) end(err error) error {
	if err != nil && !errors.Is(err, errDropped) {
		failure := &PublishError{
			To: destinationTypes[m.to.Type] + m.to.Name, Unknown: m.unknown, Err: err,
		}
		properties, payload := wire.SplitMessage(m.data, m.flags)
		failure.Message.Payload = payload
		_ = failure.Message.parse(properties) // This package encoded them.
		err = failure
	}
	if m.endSpan != nil {
		m.endSpan(err)
	}
	return err
}
