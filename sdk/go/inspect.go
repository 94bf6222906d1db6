package courant

import (
	"context"
	"iter"
)

// QueueInfo describes a queue.
type QueueInfo struct {
	Name      string `json:"name"`
	Ready     int64  `json:"ready"`
	Delayed   int64  `json:"delayed"`
	Unacked   int64  `json:"open"`
	Retained  int64  `json:"retained"`
	Bytes     int64  `json:"bytes"`
	Consumers int    `json:"subscriptions"`
	// Settings are the queue's own settings, without those of a policy.
	Settings QueueSettings `json:"policies"`
	// Removed counts the messages that left without an ack, by cause.
	Removed map[string]int64 `json:"left"`
	Rates   Rates            `json:"rates"`
}

// Rates are in messages per second.
type Rates struct {
	Published    float64 `json:"published"`
	Delivered    float64 `json:"delivered"`
	Acknowledged float64 `json:"settled"`
}

// ExchangeInfo describes an exchange or a topic.
type ExchangeInfo struct {
	ExchangeSettings
	Name     string `json:"name"`
	Bindings int    `json:"bindings"`
}

// BindingInfo describes a binding.
type BindingInfo struct {
	// From is the name of an exchange or topic, and To is a destination.
	From string `json:"from"`
	To   string `json:"to"`
	Rule Rule   `json:"rule"`
}

// ConsumerInfo describes a subscription.
type ConsumerInfo struct {
	Source   string `json:"to"`
	Session  string `json:"session"`
	ClientID string `json:"client_id"`
	Prefetch int    `json:"credit"`
	Unacked  int    `json:"open"`
	Stalled  bool   `json:"stalled"`
	Dropped  int64  `json:"dropped"`
}

// A Finding is one part of an explanation.
type Finding struct {
	Sentence string `json:"sentence"`
	// Command is a shell command that may help, or empty.
	Command string `json:"command"`
}

// Queue returns the counts and settings of a queue.
func (c *Client) Queue(ctx context.Context, name string) (info QueueInfo, err error) {
	err = c.admin(ctx, "show", object{"target": "queue:" + name}, &info)
	return info, err
}

// Exchange returns the settings of an exchange.
func (c *Client) Exchange(ctx context.Context, name string) (info ExchangeInfo, err error) {
	err = c.admin(ctx, "show", object{"target": "exchange:" + name}, &info)
	return info, err
}

// Stats returns the broker's counters since it started.
func (c *Client) Stats(ctx context.Context) (map[string]uint64, error) {
	var result struct{ Counters map[string]uint64 }
	err := c.admin(ctx, "stats", object{}, &result)
	return result.Counters, err
}

// Explain reports what a queue is waiting for, or where a topic routes its messages.
func (c *Client) Explain(ctx context.Context, target string) ([]Finding, error) {
	return c.explain(ctx, object{"target": target})
}

// ExplainMessage reports what one message of a queue is waiting for.
func (c *Client) ExplainMessage(ctx context.Context, queue, id string) ([]Finding, error) {
	return c.explain(ctx, object{"target": "queue:" + queue, "message": id})
}

// ExplainRoute reports where an exchange routes a message with this key.
func (c *Client) ExplainRoute(ctx context.Context, exchange, key string) ([]Finding, error) {
	return c.explain(ctx, object{"target": "exchange:" + exchange, "key": key})
}

func (c *Client) explain(ctx context.Context, request object) ([]Finding, error) {
	var result struct{ Findings []Finding }
	err := c.admin(ctx, "explain", request, &result)
	return result.Findings, err
}

// Queues lists the queues that the user may inspect. The iteration ends after an error.
func (c *Client) Queues(ctx context.Context) iter.Seq2[QueueInfo, error] {
	return list[QueueInfo](ctx, c, "queues")
}

// Exchanges lists the exchanges and topics. The iteration ends after an error.
func (c *Client) Exchanges(ctx context.Context) iter.Seq2[ExchangeInfo, error] {
	return list[ExchangeInfo](ctx, c, "exchanges")
}

// Bindings lists the bindings. The iteration ends after an error.
func (c *Client) Bindings(ctx context.Context) iter.Seq2[BindingInfo, error] {
	return list[BindingInfo](ctx, c, "bindings")
}

// Consumers lists the subscriptions. The iteration ends after an error.
func (c *Client) Consumers(ctx context.Context) iter.Seq2[ConsumerInfo, error] {
	return list[ConsumerInfo](ctx, c, "subscriptions")
}

func list[T any](ctx context.Context, c *Client, what string) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for request := (object{"what": what}); ; {
			var page struct {
				Items []T
				Next  *string
			}
			if err := c.admin(ctx, "list", request, &page); err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, item := range page.Items {
				if !yield(item, nil) {
					return
				}
			}
			if page.Next == nil {
				return
			}
			request["after"] = *page.Next
		}
	}
}
