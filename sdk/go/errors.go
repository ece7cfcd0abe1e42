//go:build cgo

package zms

import (
	"errors"
	"time"
)

// Test the errors of this package with [errors.Is]. The error of a send matches either ErrNotSent or
// ErrOutcomeUnknown.
var (
	// ErrNotSent means that the message was certainly not stored, so it is safe to send again.
	ErrNotSent = errors.New("zms: not sent")
	// ErrOutcomeUnknown means that the message may have been stored, so sending it again may duplicate it.
	ErrOutcomeUnknown = errors.New("zms: outcome unknown")
	// ErrBufferFull accompanies ErrNotSent if the send buffer has stayed full.
	ErrBufferFull = errors.New("zms: buffer full")
	// ErrClosed accompanies ErrNotSent if the client is closed.
	ErrClosed = errors.New("zms: client closed")
	// ErrRetryable accompanies another error if the same call may succeed later, without a duplicate.
	ErrRetryable = errors.New("zms: retryable")
	// ErrConfig means that a setting or an option is invalid.
	ErrConfig = errors.New("zms: invalid configuration")
	// ErrRegistry means that ZooKeeper is unreachable, or lacks the group.
	ErrRegistry = errors.New("zms: registry failure")
	// ErrSubscription means that a consumer cannot start, or has failed.
	ErrSubscription = errors.New("zms: subscription failure")
	// ErrShutdown means that a shutdown has left messages or handlers unfinished.
	ErrShutdown = errors.New("zms: incomplete shutdown")
)

// errUnsendable accompanies ErrNotSent if the message is the cause. As a handler's error, it is permanent.
var errUnsendable = errors.New("zms: unsendable message")

// classes lists the errors that each FailureKind of sdk/bindings matches.
var classes = map[uint8][]error{
	2:  {ErrConfig},
	3:  {ErrRegistry},
	4:  {ErrNotSent},
	5:  {ErrNotSent, ErrBufferFull},
	6:  {ErrNotSent, ErrClosed},
	7:  {ErrOutcomeUnknown},
	8:  {ErrSubscription},
	9:  {ErrShutdown},
	11: {ErrNotSent, errUnsendable},
}

// failure has the SDK's message, and matches each of its classes.
type failure struct {
	kind    string
	message string
	classes []error
}

func (f *failure) Error() string   { return "zms: " + f.message }
func (f *failure) Unwrap() []error { return f.classes }

// KindOf names the cause of an error of this package, such as "too_large" or "unregistered". The manual
// lists the kinds. It returns "" for any other error.
func KindOf(err error) string {
	if known, ok := errors.AsType[*failure](err); ok {
		return known.kind
	}
	return ""
}

func newFailure(class uint8, retryable bool, kind, message string) error {
	matches := append([]error(nil), classes[class]...)
	if retryable {
		matches = append(matches, ErrRetryable)
	}
	return &failure{kind, message, matches}
}

// verdict is a handler's error that replaces the usual retry.
type verdict struct {
	error
	ending ending
	delay  time.Duration
}

func (v *verdict) Unwrap() error { return v.error }

func newVerdict(err error, ending ending, delay time.Duration) error {
	if err == nil {
		return nil
	}
	return &verdict{err, ending, delay}
}

// Permanent marks a handler's error as one that no retry can fix. The last step of the retry policy then
// applies at once. Permanent(nil) is nil.
//
// The mark counts anywhere in the tree that [errors.As] searches. The error of a send needs none if its
// message is the cause, as when it is too large.
func Permanent(err error) error { return newVerdict(err, endingPermanent, 0) }

// DeadLetter makes a handler's error send the message to the group's dead-letter topic at once.
// DeadLetter(nil) is nil.
func DeadLetter(err error) error { return newVerdict(err, endingDeadLetter, 0) }

// RetryAfter gives a handler's error its own delay, instead of the backoff. It is nil if err is.
func RetryAfter(delay time.Duration, err error) error {
	return newVerdict(err, endingRetryAfter, delay)
}
