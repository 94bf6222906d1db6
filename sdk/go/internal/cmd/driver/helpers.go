package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"testing"

	"example.com/courant/couranttest"
)

// test provides the methods of a [testing.TB] that a test broker uses.
type test struct {
	testing.TB
	cleanups []func()
}

func (t *test) Helper()           {}
func (t *test) Cleanup(f func())  { t.cleanups = append(t.cleanups, f) }
func (t *test) Fatal(args ...any) { t.Fatalf("%s", fmt.Sprint(args...)) }

func (t *test) Fatalf(format string, args ...any) {
	t.end()
	log.Fatalf(format, args...)
}

func (t *test) TempDir() string {
	dir, err := os.MkdirTemp("", "courant-driver-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func (t *test) end() {
	for _, cleanup := range slices.Backward(t.cleanups) {
		cleanup()
	}
}

func (d *driver) useHelper(ctx context.Context, c *command) (object, error) {
	switch c.Op {
	case "test_broker":
		if d.client != nil {
			_ = d.client.Close()
		}
		d.client = couranttest.Start(&d.test).Connect()
		return object{}, nil
	case "test_jobs":
		jobs, err := couranttest.Jobs[any](ctx, d.client, c.To)
		listed := []object{}
		for _, job := range jobs {
			listed = append(listed, object{"data": job.Data, "state": job.State})
		}
		return object{"jobs": listed}, err
	case "test_advance":
		return object{}, couranttest.Advance(ctx, d.client, c.MS.duration())
	case "test_deliver_twice":
		return object{}, couranttest.DeliverTwice(ctx, d.client, true)
	case "test_run_all":
		handlers := couranttest.Handlers{c.From: couranttest.Handle(d.handler(c))}
		count, err := couranttest.RunAll(ctx, d.client, handlers)
		return orRaised(object{"count": count}, err)
	case "test_call":
		_, err := couranttest.Call(ctx, d.client, d.handler(c), c.value())
		return orRaised(object{}, err)
	}
	return nil, fmt.Errorf("unknown op %q", c.Op)
}

// A failure is the error of the action "fail".
type failure string

func (f failure) Error() string { return string(f) }

func orRaised(result object, err error) (object, error) {
	if errors.As(err, new(failure)) {
		return object{"raised": err.Error()}, nil
	}
	return result, err
}
