package courant

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

const (
	reasonMax = 512
	stackMax  = 4000
	// detailsSeparator separates the reason of a nack or reject from its details.
	detailsSeparator = "\x1e"
	ellipsis         = "…"
)

// failureDetails describes a failed attempt, in a verdict and in the response to message_status.
type failureDetails struct {
	Stack      string `json:"stack,omitempty"`
	Host       string `json:"host,omitempty"`
	DurationMS int64  `json:"duration_ms"`
}

// encodeDetails returns the text that follows the reason for a handler's error.
func encodeDetails(err error, duration time.Duration) string {
	host, _ := os.Hostname()
	// The broker drops details above 16 KiB, so this avoids the escapes that need six bytes.
	stack := strings.Map(blankControl, renderStack(err))
	var encoded strings.Builder
	encoder := json.NewEncoder(&encoded)
	encoder.SetEscapeHTML(false)
	// Strings and numbers cannot fail.
	_ = encoder.Encode(failureDetails{stack, host, duration.Milliseconds()})
	return detailsSeparator + strings.TrimSpace(encoded.String())
}

func blankControl(r rune) rune {
	if r < ' ' && r != '\t' && r != '\n' {
		return ' '
	}
	return r
}

// renderStack lists an error and its causes in at most stackMax bytes.
func renderStack(err error) string {
	const separator, partsMax = "\ncaused by ", 10
	parts := describeChain(err)
	if len(parts) > partsMax {
		parts = slices.Replace(parts, partsMax/2, len(parts)-partsMax/2, ellipsis)
	}
	// Each part gets an equal share, and the short ones leave the rest of theirs to the long ones.
	shortestFirst := make([]*string, len(parts))
	for i := range parts {
		shortestFirst[i] = &parts[i]
	}
	slices.SortFunc(shortestFirst, func(a, b *string) int { return cmp.Compare(len(*a), len(*b)) })
	left := stackMax - len(parts)*len(separator)
	for i, part := range shortestFirst {
		*part = shorten(*part, left/(len(parts)-i))
		left -= len(*part)
	}
	return strings.Join(parts, separator)
}

// describeChain returns a text for err and for each error that it wraps, outermost first.
func describeChain(err error) (parts []string) {
	// An error's methods can panic, for example if it is a nil pointer.
	defer func() { _ = recover() }()
	const chainMax = 100
	for pending := []error{err}; len(pending) > 0 && len(parts) < chainMax; {
		err, pending = pending[0], pending[1:]
		if panicked, ok := err.(*panicError); ok { //nolint:errorlint // The loop unwraps.
			// A long message must not displace the innermost frames.
			parts = append(parts, shorten(panicked.text, reasonMax)+"\n\n"+panicked.frames())
			cause, _ := panicked.value.(error)
			pending = slices.Insert(pending, 0, cause)
		} else if err != nil {
			// The plus flag prints the stack trace of an error type that records one.
			parts = append(parts, fmt.Sprintf("%T: %+v", err, err))
		}
		switch wrapper := err.(type) { //nolint:errorlint // The loop unwraps.
		case interface{ Unwrap() error }:
			pending = slices.Insert(pending, 0, wrapper.Unwrap())
		case interface{ Unwrap() []error }:
			pending = slices.Insert(pending, 0, wrapper.Unwrap()...)
		}
	}
	return parts
}

// frames returns the stack of a panic, without the frames that recovered it.
func (e *panicError) frames() string {
	if start := strings.Index(e.stack, "\npanic("); start >= 0 {
		return strings.TrimSpace(e.stack[start:])
	}
	return e.stack
}

// shorten returns valid UTF-8 of at most limit bytes, and marks a cut.
func shorten(text string, limit int) string {
	if text = strings.ToValidUTF8(text, ""); len(text) <= limit {
		return text
	}
	return truncate(text, limit-len(ellipsis)) + ellipsis
}

func truncate(text string, limit int) string {
	return strings.ToValidUTF8(text[:min(len(text), limit)], "")
}
