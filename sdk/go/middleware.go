package courant

import (
	"context"
	"reflect"
	"slices"
)

// A Middleware wraps a worker's handler. It calls next to run the rest of the chain, or returns
// without calling it to skip the handler. The worker treats the result of the outermost middleware
// as that of a [Handler]. A panic passes through the chain, so a middleware can recover it.
//
// A middleware that calls next in another goroutine must wait for its result or return an error,
// because returning nil acks the message even if the handler is still running.
//
// Middleware does not run for a message whose payload cannot be decoded.
type Middleware[T any] func(ctx context.Context, m *Message[T], next Handler[T]) error

// Use adds middleware to a worker. The first is the outermost, and a later Use adds inner ones.
// [Work] returns [ErrInvalid] unless T is the type of its handler's data.
func Use[T any](middleware ...Middleware[T]) WorkOption {
	return func(s *workSettings) {
		for _, each := range middleware {
			s.middleware = append(s.middleware, each)
		}
	}
}

// compose wraps handle in the middleware that [Use] has collected.
func compose[T any](middleware []any, handle Handler[T]) (Handler[T], error) {
	for i, each := range slices.Backward(middleware) {
		outer, ok := each.(Middleware[T])
		if !ok {
			return nil, invalid("worker: middleware %d is a %T, but the handler needs a %v",
				i+1, each, reflect.TypeFor[Middleware[T]]())
		}
		if outer == nil {
			return nil, invalid("worker: middleware %d is nil", i+1)
		}
		next := handle
		handle = func(ctx context.Context, m *Message[T]) error { return outer(ctx, m, next) }
	}
	return handle, nil
}
