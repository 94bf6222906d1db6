package courant

import (
	"errors"
	"fmt"
	"strings"
)

// Retry tells when a failed request can succeed.
type Retry uint8

// The retry hints.
const (
	RetryNever   Retry = iota // The request cannot succeed.
	RetryChanged              // The request or the broker's setup must change first.
	RetryLater                // The same request can succeed later.
)

// String returns "never", "changed" or "later".
func (r Retry) String() string {
	switch r {
	case RetryChanged:
		return "changed"
	case RetryLater:
		return "later"
	default:
		return "never"
	}
}

// An Error is an error that the broker returned. Its number and name never change. Compare it
// with values such as [ErrNoSuchQueue] by using [errors.Is].
type Error struct {
	Number      int
	Name        string
	Retry       Retry
	Description string
}

func (e *Error) Error() string {
	if e.Description == "" {
		return fmt.Sprintf("error %d %s", e.Number, e.Name)
	}
	return fmt.Sprintf("%s (error %d %s)", e.Description, e.Number, e.Name)
}

// Is reports whether target is an *Error with the same number.
func (e *Error) Is(target error) bool {
	other, ok := target.(*Error)
	return ok && other.Number == e.Number
}

// Common errors of the broker, for use with [errors.Is].
var (
	ErrNoSuchQueue       error = &Error{201, "no-such-queue", RetryChanged, ""}
	ErrNoSuchTopic       error = &Error{202, "no-such-topic", RetryChanged, ""}
	ErrNoSuchExchange    error = &Error{203, "no-such-exchange", RetryChanged, ""}
	ErrDeclaredOtherwise error = &Error{205, "declared-otherwise", RetryChanged, ""}
	ErrNotAllowed        error = &Error{300, "not-allowed", RetryNever, ""}
	ErrBadCredentials    error = &Error{301, "bad-credentials", RetryChanged, ""}
	ErrLoginUnavailable  error = &Error{310, "login-unavailable", RetryLater, ""}
	ErrQueueFull         error = &Error{403, "queue-full", RetryLater, ""}
	ErrMemoryAlarm       error = &Error{613, "memory-alarm", RetryLater, ""}
	ErrDiskFull          error = &Error{703, "disk-full", RetryLater, ""}
	ErrNoLeader          error = &Error{704, "no-leader", RetryLater, ""}
)

// Errors of the client, for use with [errors.Is].
var (
	// ErrInvalid means that a URL, option, file, destination or message is not valid.
	ErrInvalid = errors.New("invalid")
	// ErrClosed means that the client, publisher or subscription has been closed.
	ErrClosed = errors.New("already closed")
	// ErrOutcomeUnknown means that a request was sent, so the broker may have applied it.
	ErrOutcomeUnknown = errors.New("the outcome is unknown")
	// ErrPublisherFull is returned by a full [Publisher] in the mode [Fail].
	ErrPublisherFull = errors.New("the publisher's queue is full: slow down or raise QueueSize")
	// ErrDecode means that a payload does not match its content type or the requested type.
	ErrDecode = errors.New("cannot decode the payload")
	// ErrCanceled means that the broker ended a subscription.
	ErrCanceled = errors.New("the broker canceled the subscription")
)

// The reasons why a worker cancels a handler, as returned by [context.Cause].
var (
	ErrLeaseLost      = errors.New("the lease was lost, so the message is redelivered or was canceled")
	ErrHandlerTimeout = errors.New("the handler ran for longer than its timeout")
	ErrShutdown       = errors.New("the worker is shutting down")
)

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w %w", ErrInvalid, fmt.Errorf(format, args...))
}

var errQueueDeleted = fmt.Errorf("%w: queue_deleted (the queue was deleted)", ErrCanceled)

// canceled explains the reason in a CANCEL frame.
func canceled(reason string) error {
	switch reason {
	case "queue_deleted":
		return errQueueDeleted
	case "not_allowed":
		reason += " (access was revoked; ask an administrator for permission or new credentials)"
	}
	return fmt.Errorf("%w: %s", ErrCanceled, reason)
}

// adviceForGo replaces the text protocol command that the broker suggests for a missing object.
func adviceForGo(name, description string) string {
	problem, _, found := strings.Cut(description, "declare it first: DECLARE ")
	method := map[string]string{
		"no-such-queue":      "DeclareQueue, or connect with DeclareOnUse(true)",
		"no-such-topic":      "DeclareTopic, or connect with DeclareOnUse(true)",
		"no-such-exchange":   "DeclareExchange",
		"no-such-subscriber": "DeclareSubscriber",
	}[name]
	if !found || method == "" {
		return description
	}
	return problem + "create it with " + method
}

// isPermanent reports whether the broker rejected a request that it will keep rejecting.
func isPermanent(err error) bool {
	var rejected *Error
	var lost *ConnectionError
	return !errors.As(err, &lost) && errors.As(err, &rejected) && rejected.Retry != RetryLater
}

// A ConnectionError means that the client could not connect to a broker, or lost its connection.
type ConnectionError struct {
	Address string
	Err     error
}

func (e *ConnectionError) Error() string {
	return fmt.Sprintf("the connection to %s failed: %v", e.Address, e.Err)
}

// Unwrap returns the cause.
func (e *ConnectionError) Unwrap() error { return e.Err }

// A PublishError means that a message was not confirmed.
type PublishError struct {
	To string
	// Unknown is true if the broker may have stored the message. The error then also matches
	// [ErrOutcomeUnknown].
	Unknown bool
	// Message is a copy of the message.
	Message Envelope
	// Err is an [*Error], a [*ConnectionError], [ErrClosed] or the error of a context.
	Err error
}

func (e *PublishError) Error() string {
	if e.Unknown {
		return fmt.Sprintf("the message for %s may or may not have been stored: %v", e.To, e.Err)
	}
	return fmt.Sprintf("cannot publish to %s: %v", e.To, e.Err)
}

// Unwrap returns the cause.
func (e *PublishError) Unwrap() error { return e.Err }

// Is reports whether target is [ErrOutcomeUnknown] and the outcome is unknown.
func (e *PublishError) Is(target error) bool { return e.Unknown && target == ErrOutcomeUnknown }
