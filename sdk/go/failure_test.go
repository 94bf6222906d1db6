package courant_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"example.com/courant"
)

func panicAt(depth int) error {
	if depth == 0 {
		panic(strings.Repeat("€", 5000))
	}
	return panicAt(depth - 1)
}

func TestAFailureHasDetailsOfLimitedSize(t *testing.T) {
	missing := &fs.PathError{Op: "open", Path: "a", Err: fs.ErrNotExist}
	long := fmt.Errorf("a\x1e%s: %w", strings.Repeat("€", 5000), errors.Join(fs.ErrClosed, missing))
	for name, test := range map[string]struct {
		fail          func() error
		reason, stack string
	}{
		"chain": {func() error { return long }, "a €", "caused by *fs.PathError: open a"},
		"panic": {func() error { return panicAt(200) }, "panic: €", "courant_test.panicAt("},
		"nil":   {func() error { return (*courant.RejectError)(nil) }, "the handler", "RejectError"},
		// JSON can need six bytes for each of these characters.
		"controls": {func() error { return errors.New(strings.Repeat("\x01", 5000)) }, "\x01", "…"},
		"markup":   {func() error { return errors.New(strings.Repeat("<", 5000)) }, "<", "<…"},
		"reject": {
			func() error { return courant.Reject(missing) }, "open a", "errorString: file does not",
		},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, _, c := start(t)
			check(t, c.DeclareQueue(ctx, "q", courant.QueueSettings{MaxAttempts: 1}))
			id := publishJob(ctx, t, c)
			runJob(ctx, t, c, "q", func(context.Context, *text) error {
				time.Sleep(20 * time.Millisecond)
				return test.fail()
			})
			awaitState(ctx, t, c, id, courant.JobDead)
			failures, err := c.JobFailures(ctx, id)
			if check(t, err); len(failures) != 1 {
				t.Fatalf("got %+v", failures)
			}
			f := failures[0]
			host, _ := os.Hostname()
			if !strings.HasPrefix(f.Reason, test.reason) || len(f.Reason) > 512 ||
				!strings.Contains(f.Stack, test.stack) || len(f.Stack) > 4000 ||
				!utf8.ValidString(f.Stack) || f.Host != host || f.Duration < 20*time.Millisecond {
				t.Errorf("got %+v", f)
			}
		})
	}
}
