package parts

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"regexp"

	containerdlog "github.com/containerd/log"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/klog/v2" //nolint:depguard // the libraries log with klog; this is where it is led into slog
)

// ParseLevel reads the value of --log-level.
func ParseLevel(level string) (l slog.Level, err error) {
	if l.UnmarshalText([]byte(level)) != nil {
		err = fmt.Errorf("log-level %q: want debug, info, warn or error", level)
	}
	return l, err
}

// NewLogger returns the peer's logger.
func NewLogger(w io.Writer, level string) (*slog.Logger, error) {
	l, err := ParseLevel(level)
	if err != nil {
		return nil, err
	}
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: l})), nil
}

// LeadLibraryLog sends the log of the libraries to w. They have one logger for the whole process,
// so it is called once, before anything runs.
func LeadLibraryLog(w io.Writer, level string) error {
	l, err := ParseLevel(level)
	if err != nil {
		return Fatal(err)
	}
	// The libraries' "info" is detail to us: only their warnings and errors
	// are news, unless the operator asks for all.
	if l != slog.LevelDebug {
		l = max(l, slog.LevelWarn)
		utilruntime.ErrorHandlers = skipGoneClients(utilruntime.ErrorHandlers)
	}
	log := slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: l}))
	klog.SetSlogLogger(log.With("component", "library"))
	if err := containerdlog.SetLevel("error"); err != nil { // it tells each pull that a registry has not
		return fmt.Errorf("silence containerd's client: %w", err)
	}
	return nil
}

// skipGoneClients drops the errors about a client that has not waited for its answer: no human has to act.
// The API's library does not wrap their cause, so they are matched by their text.
func skipGoneClients(handlers []utilruntime.ErrorHandler) []utilruntime.ErrorHandler {
	gone := regexp.MustCompile(`^apiserver (was unable to write|received an error) .*: (http2: stream closed|client disconnected|the reader is gone)$`)
	return []utilruntime.ErrorHandler{func(ctx context.Context, err error, msg string, more ...any) {
		if err != nil && gone.MatchString(err.Error()) {
			return
		}
		for _, handle := range handlers {
			handle(ctx, err, msg, more...)
		}
	}}
}
