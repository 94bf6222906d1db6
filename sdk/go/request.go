package courant

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"example.com/courant/internal/wire"
)

const replyExchange = "courant.replies"

// A requester receives the replies to a client's requests over one live subscription.
type requester struct {
	// setup is a lock that can be awaited with a context. It guards entry.
	setup   chan struct{}
	entry   *liveEntry
	last    atomic.Uint64
	pending sync.Map // Correlation ID to chan *wire.Delivery
}

// address returns the value for the property ReplyTo, and subscribes if necessary.
func (r *requester) address(ctx context.Context, c *Client) (string, error) {
	select {
	case r.setup <- struct{}{}:
		defer func() { <-r.setup }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	if r.entry == nil || r.entry.life.Err() != nil {
		var key [16]byte
		if _, err := rand.Read(key[:]); err != nil {
			return "", err
		}
		from := wire.Destination{Type: wire.Exchange, Name: replyExchange}
		from.Key = hex.EncodeToString(key[:])
		// A rejection needs no retries, because the next request subscribes again.
		entry, err := c.listen(ctx, from, 0, r.deliver)
		if errors.Is(err, ErrNoSuchExchange) {
			if err = c.DeclareExchange(ctx, replyExchange, ExchangeSettings{}); err == nil {
				entry, err = c.listen(ctx, from, 0, r.deliver)
			}
		}
		if err != nil {
			return "", err
		}
		r.entry = entry
	}
	return "exchange:" + replyExchange + " key:" + r.entry.request.From.Key, nil
}

func (r *requester) deliver(d *wire.Delivery) {
	var p Properties
	if p.parse(d.Properties) == nil {
		if replies, ok := r.pending.LoadAndDelete(p.CorrelationID); ok {
			replies.(chan *wire.Delivery) <- d
		}
	}
}

// Request publishes a message and waits for the reply that its handler sends with [Message.Reply].
// The reply is a live message, so it is lost if the client is disconnected at that moment. If ctx
// has no deadline, the client's [Timeout] applies.
//
// The first request declares the exchange courant.replies if it is missing.
func Request[T any](
	ctx context.Context, c *Client, to string, value any, options ...PublishOption,
) (*Message[T], error) {
	ctx, cancel := c.limit(ctx)
	defer cancel()
	address, err := c.replies.address(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("cannot subscribe to replies: %w", err)
	}
	id, replies := strconv.FormatUint(c.replies.last.Add(1), 10), make(chan *wire.Delivery, 1)
	c.replies.pending.Store(id, replies)
	defer c.replies.pending.Delete(id)
	options = append(slices.Clip(options), func(d *draft) {
		d.ReplyTo, d.CorrelationID = address, id
	})
	if _, err := c.Publish(ctx, to, value, options...); err != nil {
		return nil, err
	}
	select {
	case d := <-replies:
		return newMessage[T](c, d)
	case <-ctx.Done():
		present := c.link.present()
		err = stallError(ctx, present != nil && present.blocked.Load())
	case <-c.link.life.Done():
		err = context.Cause(c.link.life)
	}
	return nil, fmt.Errorf("no reply from %s, so %w: %w", to, ErrOutcomeUnknown, err)
}

// Reply publishes the response to a [Request]. It fails with [ErrInvalid] if the message has no
// ReplyTo property.
func (m *Message[T]) Reply(ctx context.Context, value any, options ...PublishOption) error {
	if m.ReplyTo == "" || m.client == nil {
		return invalid("reply: the message is not a request, because it has no ReplyTo property")
	}
	to, key, _ := strings.Cut(m.ReplyTo, " key:")
	options = append(slices.Clip(options), func(d *draft) {
		d.key, d.CorrelationID = unescape(key), m.CorrelationID
	})
	_, err := m.client.Publish(ctx, unescape(to), value, options...)
	return err
}

// unescape decodes a word of the text protocol.
func unescape(word string) string {
	if decoded, err := url.PathUnescape(word); err == nil {
		return decoded
	}
	return word
}
