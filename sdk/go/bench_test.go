package courant_test

import (
	"context"
	"errors"
	"testing"

	"example.com/courant"
	"example.com/courant/couranttest"
)

// BenchmarkPublishedAndHandled publishes durable messages of 256 bytes while a worker handles them.
// It ends when all messages are confirmed and the broker has all acks.
func BenchmarkPublishedAndHandled(b *testing.B) {
	const window = 8192
	ctx, c := context.Background(), couranttest.Start(b).Connect()
	p, err := c.NewPublisher(courant.QueueSize(window))
	if err = errors.Join(err, c.DeclareQueue(ctx, "q", courant.QueueSettings{})); err != nil {
		b.Fatal(err)
	}
	working, stop := context.WithCancel(ctx)
	defer stop()
	handled, worked := 0, make(chan error, 1)
	handle := func(context.Context, *courant.Message[[]byte]) error {
		if handled++; handled == b.N {
			stop()
		}
		return nil
	}
	payload := make([]byte, 256)
	b.ReportAllocs()
	b.ResetTimer()
	go func() { worked <- courant.Work(working, c, "queue:q", handle, courant.Buffer(window)) }()
	for range b.N {
		if err := p.Publish(ctx, "queue:q", payload); err != nil {
			b.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil {
		b.Fatal(err)
	}
	err = <-worked
	b.StopTimer()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "messages/s")
	if err = errors.Join(err, c.Delete(ctx, "queue:q", courant.IfEmpty)); err != nil {
		b.Fatal(err)
	}
}
