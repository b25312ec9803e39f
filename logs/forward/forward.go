// Package forward sends a machine's lines to a store outside of the mesh, by syslog or OTLP/HTTP.
//
// Its invariant: the machine's own store is the only buffer, but for the rest of one page. A
// receiver that is away gets later what the store still has; some lines it may get twice.
package forward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"slices"
	"strconv"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/internal/lib/backoff"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

const (
	cursorMark = "forward"
	// sendBytes is from how much text on lines are sent in a further part, which may take sendWithin.
	sendBytes  = 256 << 10
	sendWithin = 20 * time.Second
	// minPause gathers lines; after failures the pause doubles up to maxPause.
	minPause = time.Second
	maxPause = 30 * time.Second
	// maxAskedPause bounds the pause that a receiver can ask for.
	maxAskedPause = 10 * time.Minute
	// reportEvery is the least time between two warnings of rejected lines.
	reportEvery = time.Minute
)

// Target is the receiver of lines. The zero value is none.
type Target struct {
	// URL is syslog+tcp://, syslog+tls:// or syslog+udp://HOST:PORT, or that of OTLP/HTTP.
	URL string
	// CAFile has the authorities of the receiver's certificate; empty: the machine's.
	CAFile string
	// CertFile and KeyFile have the certificate that is shown to the receiver, and its key; without
	// KeyFile that is in CertFile. They are read for each connection.
	CertFile, KeyFile string
	// HeadersFile has a line "Name: value" for each header of OTLP. It is read for each request.
	HeadersFile string
}

// sender speaks one protocol. After an error its next call begins anew.
type sender interface {
	sendLines(ctx context.Context, lines []record.Line) error
	closeConnections()
}

// rejection says that the receiver will never take so many of the lines, and has taken the others.
type rejection struct {
	lines      int
	isTooLarge bool // it has taken none, and may take fewer at once
	reason     string
}

func (r rejection) Error() string { return r.reason }

// throttling is an error after which the receiver wants a pause.
type throttling struct {
	error
	pause time.Duration
}

// Check returns what is wrong with the target or its files, for the user.
func (t Target) Check() error {
	if t == (Target{}) {
		return nil
	}
	if t.URL == "" {
		return errors.New("logs-forward-ca-file, -cert-file, -key-file and -headers-file require logs-forward")
	}
	_, err := t.newSender("")
	return err
}

func (t Target) newSender(host member.Name) (sender, error) {
	const forms = "want syslog+tcp://, syslog+tls:// or syslog+udp://HOST:PORT, or https://HOST:4318/v1/logs for OTLP"
	u, err := url.Parse(t.URL)
	switch {
	case err != nil || u.Hostname() == "":
		return nil, hint.Add(errors.New("logs-forward: not a valid URL"), forms)
	case u.User != nil:
		return nil, hint.Add(errors.New("logs-forward: the URL must not contain a password"), "put an Authorization header into --logs-forward-headers-file")
	case t.CAFile+t.CertFile != "" && u.Scheme != "https" && u.Scheme != "syslog+tls":
		return nil, errors.New("logs-forward-ca-file and logs-forward-cert-file apply only to https and syslog+tls")
	}
	secure, err := t.makeTLSConfig()
	if err != nil {
		return nil, err
	}
	switch u.Scheme {
	case "http", "https":
		_, err := readHeaders(t.HeadersFile)
		return newOTLPSender(u, secure, t.HeadersFile), err
	case "syslog+tcp", "syslog+tls", "syslog+udp":
		if t.HeadersFile != "" {
			return nil, errors.New("logs-forward-headers-file: syslog has no headers")
		}
		return newSyslogSender(u, secure, host), nil
	}
	return nil, hint.Add(fmt.Errorf("logs-forward: scheme %q is not supported", u.Scheme), forms)
}

// Config says what is forwarded, and where to.
type Config struct {
	Target Target
	Self   member.Name
	Store  *store.Store
	// SendsEvents reports whether this peer forwards events now, which all full peers have.
	SendsEvents func() bool
	// Health is told how forwarding goes; may be nil.
	Health *Health
	Log    *slog.Logger
}

// Forwarder sends the lines of one store.
type Forwarder struct {
	cfg    Config
	cursor uint64
	sender sender // nil until the target's files could be read

	// page is being sent, and unsent has its parts that the receiver has not answered for. To begin
	// anew after a failure would spend a rate limit on the same first parts for ever.
	page   store.Page
	unsent [][]record.Line

	rejected   rejection // since reportedAt
	reportedAt time.Time
}

// Open takes note of where forwarding goes on: after the last line that was sent, or, the first
// time, with the next that is recorded.
func Open(c Config) *Forwarder {
	c.Health = cmp.Or(c.Health, new(Health))
	f := &Forwarder{cfg: c}
	var err error
	if f.cursor, err = strconv.ParseUint(c.Store.Mark(c.Self, cursorMark), 10, 64); err != nil {
		f.cursor, _ = c.Store.End()
	}
	f.saveCursor()
	return f
}

func (f *Forwarder) saveCursor() {
	mark := strconv.FormatUint(f.cursor, 10)
	if f.cfg.Target.URL == "" {
		mark = ""
	}
	f.cfg.Store.Append(f.cfg.Self, &record.Batch{}, store.Marks{cursorMark: mark})
}

// Run forwards until ctx ends; without a target it returns at once. A failure is logged once.
func (f *Forwarder) Run(ctx context.Context) {
	defer func() {
		if f.sender != nil {
			f.sender.closeConnections()
		}
	}()
	var failure error
	pause := backoff.New(minPause, maxPause)
	for f.cfg.Target.URL != "" && ctx.Err() == nil {
		_, appended := f.cfg.Store.End()
		more, err := f.sendPage(ctx)
		switch {
		case err != nil && failure == nil && ctx.Err() == nil:
			f.cfg.Log.WarnContext(ctx, "cannot forward logs", "err", err)
		case err == nil && failure != nil:
			f.cfg.Log.InfoContext(ctx, "log forwarding works again")
		}
		f.cfg.Health.noteAttempt(err, time.Now())
		f.reportRejected(ctx)
		if failure = err; err != nil {
			asked, _ := errors.AsType[throttling](err)
			_ = sleep.For(ctx, max(pause.Next(), asked.pause)) // the loop looks at ctx
			continue
		}
		if pause.Reset(); !more {
			var reportDue <-chan time.Time
			if f.rejected.lines > 0 {
				reportDue = time.After(reportEvery)
			}
			select {
			case <-reportDue:
			case <-appended:
			case <-ctx.Done():
			}
			_ = sleep.For(ctx, minPause) // likewise
		}
	}
}

// sendPage sends what follows the cursor, and moves it unless the lines are to be sent again.
func (f *Forwarder) sendPage(ctx context.Context) (more bool, err error) {
	if f.sender == nil {
		made, err := f.cfg.Target.newSender(f.cfg.Self)
		if err != nil {
			return false, err
		}
		f.sender = made
	}
	isResumed := len(f.unsent) > 0
	if !isResumed {
		if f.page, err = f.cfg.Store.ReadFrom(f.cursor, math.MaxInt64); err != nil {
			return false, err
		}
		if f.page.Missing > 0 {
			f.cfg.Log.WarnContext(ctx, "log lines expired before they were forwarded", "lines", f.page.Missing)
			f.cfg.Health.countDropped(reasonExpired, f.page.Missing, time.Now())
		}
		f.unsent = splitLines(f.page.Lines, f.cfg.SendsEvents())
	}
	for len(f.unsent) > 0 {
		if err := f.sendPart(ctx); err != nil {
			return false, err
		}
	}
	page := f.page
	if f.cursor, f.page, f.unsent = page.Next, (store.Page{}), nil; page.Lines.Len() > 0 {
		f.saveCursor()
	}
	return page.More || isResumed, nil // lines may have come meanwhile
}

// sendPart sends the first of the unsent parts, or halves it. After an error it is still the first.
func (f *Forwarder) sendPart(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, sendWithin)
	defer cancel()
	lines := f.unsent[0]
	err := f.sender.sendLines(ctx, lines)
	r, isRejected := errors.AsType[rejection](err)
	switch {
	case r.isTooLarge && len(lines) > 1:
		f.unsent = slices.Replace(f.unsent, 0, 1, lines[:len(lines)/2], lines[len(lines)/2:])
		return nil
	case isRejected:
		f.rejected.lines, f.rejected.reason = f.rejected.lines+r.lines, r.reason
		f.cfg.Health.countDropped(reasonRejected, r.lines, time.Now())
	case err != nil:
		return err
	}
	f.unsent = f.unsent[1:]
	return nil
}

// reportRejected logs how many lines are lost to the receiver, and its last reason.
func (f *Forwarder) reportRejected(ctx context.Context) {
	if f.rejected.lines > 0 && time.Since(f.reportedAt) >= reportEvery {
		f.cfg.Log.WarnContext(ctx, "the log receiver rejected lines", "lines", f.rejected.lines, "reason", f.rejected.reason)
		f.rejected, f.reportedAt = rejection{}, time.Now()
	}
}

// splitLines returns the lines in parts that are sent at once.
func splitLines(batch *record.Batch, withEvents bool) [][]record.Line {
	const overhead = 200 // of a line in either protocol
	var parts [][]record.Line
	size := sendBytes
	for l := range batch.Lines() {
		if l.Stream.Source == logsearch.Event && !withEvents {
			continue
		}
		if size >= sendBytes {
			parts, size = append(parts, nil), 0
		}
		parts[len(parts)-1], size = append(parts[len(parts)-1], l), size+len(l.Text)+overhead
	}
	return parts
}
