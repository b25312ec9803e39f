package parts

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"skein.dev/skein/api/sleep"
)

// fatalError is a failure that starting again does not mend.
type fatalError struct{ error }

func (e *fatalError) Unwrap() error { return e.error }

// Fatal marks err as a failure that a restart cannot repair, so that the guard does not try one.
func Fatal(err error) error { return &fatalError{err} }

// IsFatal reports whether err, or one that it wraps, was marked by [Fatal].
func IsFatal(err error) bool {
	_, is := errors.AsType[*fatalError](err)
	return is
}

// FirstLine returns the message of err without the stack that follows it after a panic.
func FirstLine(err error) string {
	first, _, _ := strings.Cut(err.Error(), "\n")
	return first
}

// Retry calls f until it succeeds or ctx ends.
func Retry(ctx context.Context, log *slog.Logger, what string, f func(context.Context) error) {
	for {
		err := f(ctx)
		if err == nil {
			return
		}
		log.DebugContext(ctx, "failed, trying again", "what", what, "err", err)
		if sleep.For(ctx, 200*time.Millisecond) != nil {
			return
		}
	}
}
