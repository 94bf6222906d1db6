package courant

import "context"

// A Tracer creates spans, for example with OpenTelemetry. Without one, the client still copies the
// W3C trace context from the message that a handler receives to the messages that it publishes.
type Tracer interface {
	// StartPublish starts a span, and adds its trace context to p.Headers. The client calls end
	// with the outcome.
	StartPublish(ctx context.Context, to string, p *Properties) (end func(error))
	// StartHandler starts a span whose parent is in p.Headers, and returns the handler's context.
	// The worker calls end with the handler's result.
	StartHandler(ctx context.Context, from string, p *Properties) (context.Context, func(error))
}

type traceKey struct{}

// WithTrace returns a context that adds the W3C headers traceparent and tracestate to the messages
// that are published with it. The state can be empty.
func WithTrace(ctx context.Context, parent, state string) context.Context {
	if parent == "" {
		return ctx
	}
	headers := Headers{{"traceparent", parent}}
	if state != "" {
		headers = append(headers, HeaderField{"tracestate", state})
	}
	return context.WithValue(ctx, traceKey{}, headers)
}

func inheritTrace(ctx context.Context, headers Headers) Headers {
	inherited, _ := ctx.Value(traceKey{}).(Headers)
	if _, ok := headers.Get("traceparent"); ok {
		return headers
	}
	return append(headers, inherited...)
}
