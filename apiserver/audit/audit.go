// Package audit writes the audit log and sends audit events, as a policy says.
//
// Its invariant: while nobody audits it costs nothing, and a disk that is full is
// told once and stops no request, unless the mode demands it.
package audit

import (
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"gopkg.in/natefinch/lumberjack.v2"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	auditinternal "k8s.io/apiserver/pkg/apis/audit"
	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/authentication/user"
	genericapifilters "k8s.io/apiserver/pkg/endpoints/filters"
	"k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/server/options"
	"k8s.io/apiserver/plugin/pkg/audit/buffered"
	auditlog "k8s.io/apiserver/plugin/pkg/audit/log"
	"k8s.io/apiserver/plugin/pkg/audit/truncate"
)

// Auditor records requests; its zero value is off.
type Auditor struct {
	Policy  audit.PolicyRuleEvaluator
	Backend audit.Backend

	log *logFile // nil: no log is written
}

// Enabled reports whether anything is audited.
func (a *Auditor) Enabled() bool { return a.Policy != nil && a.Backend != nil }

// New reads what is to be audited and where it goes; nil options, or such without
// a policy, audit nothing. The library makes all of it but the log, whose failures
// it would keep to itself.
func New(given *options.AuditOptions, events *slog.Logger) (*Auditor, error) {
	a := &Auditor{}
	if given == nil || given.PolicyFile == "" {
		return a, nil
	}
	o := *given
	if err := utilerrors.NewAggregate(o.Validate()); err != nil {
		return nil, fmt.Errorf("audit: %w", err)
	}
	log := o.LogOptions
	o.LogOptions.Path = ""
	var made genericapiserver.Config
	if err := o.ApplyTo(&made); err != nil {
		return nil, fmt.Errorf("audit: %w", err)
	}
	a.Policy, a.Backend = made.AuditPolicyRuleEvaluator, made.AuditBackend
	if log.Path == "" {
		return a, nil
	}
	file, err := openLogFile(&log)
	if err != nil {
		return nil, fmt.Errorf("audit: %w", err)
	}
	file.onFailure = func(err error) {
		events.Warn("cannot write the audit log", "path", log.Path, "err", err)
	}
	file.onRecovery = func() {
		events.Info("writing the audit log works again", "path", log.Path)
	}
	a.log = file
	backend := file.newBackend(&log)
	if a.Backend != nil {
		backend = audit.Union(backend, a.Backend)
	}
	a.Backend = backend
	return a, nil
}

// CopyTo has what the policy audits also written to w, if that is not nil: a line of JSON a write.
// Bodies are left out, for they may be Secrets. It is called before the first request.
func (a *Auditor) CopyTo(w io.Writer) {
	if w == nil || a.Policy == nil {
		return
	}
	var backend audit.Backend = bodilessBackend{auditlog.NewBackend(w, auditlog.FormatJson, auditv1.SchemeGroupVersion)}
	if a.Backend != nil {
		backend = audit.Union(a.Backend, backend)
	}
	a.Backend = backend
}

// bodilessBackend passes events on without their bodies, and stops no request.
type bodilessBackend struct{ audit.Backend }

// ProcessEvents implements audit.Sink.
func (b bodilessBackend) ProcessEvents(events ...*auditinternal.Event) bool {
	for _, e := range events {
		b.Backend.ProcessEvents(shortenEvent(*e))
	}
	return true
}

// shortenEvent returns an event without bodies, and with all cut short that a client chooses. Else
// he could make the line so long that its reader cuts off who he is.
func shortenEvent(e auditinternal.Event) *auditinternal.Event {
	const maxName, maxText, maxAddresses = 256, 1024, 8
	e.RequestObject, e.ResponseObject = nil, nil
	e.SourceIPs = e.SourceIPs[max(0, len(e.SourceIPs)-maxAddresses):] // the last is the connection's
	names, texts := []*string{(*string)(&e.AuditID), &e.Verb, &e.UserAgent}, []*string{&e.RequestURI}
	if e.ObjectRef != nil {
		o := *e.ObjectRef
		e.ObjectRef = &o
		names = append(names, &o.Resource, &o.Namespace, &o.Name, (*string)(&o.UID), &o.APIGroup, &o.APIVersion, &o.ResourceVersion, &o.Subresource)
	}
	if e.ResponseStatus != nil {
		status := *e.ResponseStatus
		e.ResponseStatus, status.Details = &status, nil // they repeat the request
		texts = append(texts, &status.Message)
	}
	for _, name := range names {
		*name = cutText(*name, maxName)
	}
	for _, text := range texts {
		*text = cutText(*text, maxText)
	}
	e.Annotations = maps.Clone(e.Annotations)
	for key, value := range e.Annotations {
		e.Annotations[key] = cutText(value, maxText)
	}
	return &e
}

func cutText(text string, maxBytes int) string {
	if len(text) <= maxBytes {
		return text
	}
	return text[:maxBytes] + "..."
}

// Start starts the back ends; stop ends them after the last request.
func (a *Auditor) Start() (stop func(), err error) {
	if !a.Enabled() {
		return func() {}, nil
	}
	done := make(chan struct{})
	if err := a.Backend.Run(done); err != nil {
		return nil, fmt.Errorf("start audit: %w", err)
	}
	return func() {
		close(done)
		a.Backend.Shutdown()
		if a.log != nil {
			_ = a.log.output.Close()
		}
	}, nil
}

// LogCheck returns the health check of the log, nil if no log is written.
func (a *Auditor) LogCheck() func(*http.Request) error {
	if a.log == nil {
		return nil
	}
	return a.log.checkWritten
}

// WithInit is the outermost filter. While nobody audits it tells the library so:
// without a word it collects for an auditor who may come. Reads can do without
// the word, but some of its code for writes takes it for granted.
func (a *Auditor) WithInit(h http.Handler) http.Handler {
	if a.Enabled() {
		return genericapifilters.WithAuditInit(h)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			ctx := audit.WithAuditContext(r.Context())
			_ = audit.AuditContextFrom(ctx).Init(audit.RequestAuditConfig{Level: auditinternal.LevelNone}, nil) // fails only the second time
			r = r.WithContext(ctx)
		}
		h.ServeHTTP(w, r)
	})
}

// WithAudit audits a handler that is not behind the chain. To the policy its
// callers are anonymous; the handler says more in annotations.
func (a *Auditor) WithAudit(h http.Handler) http.Handler {
	if !a.Enabled() {
		return h
	}
	h = genericapifilters.WithAudit(h, a.Backend, a.Policy, nil)
	nobody := &user.DefaultInfo{Name: user.Anonymous, Groups: []string{user.AllUnauthenticated}}
	return genericapifilters.WithAuditInit(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := request.WithUser(r.Context(), nobody)
		ctx = request.WithRequestInfo(ctx, &request.RequestInfo{Path: r.URL.Path, Verb: strings.ToLower(r.Method)})
		h.ServeHTTP(w, r.WithContext(request.WithReceivedTimestamp(ctx, time.Now())))
	}))
}

// logFile writes the audit log. A disk that is full is a state: it is told
// once, requests go on unless the mode is blocking-strict, and the log goes on
// with a line of its own when there is room again. It implements io.Writer.
type logFile struct {
	output     io.WriteCloser
	onFailure  func(error)
	onRecovery func()

	mu         sync.Mutex // guards the fields below
	lastError  error
	lineCutOff bool // the last line is not whole
}

func openLogFile(o *options.AuditLogOptions) (*logFile, error) {
	if o.Path == "-" {
		return &logFile{output: stdout{os.Stdout}}, nil
	}
	if err := os.MkdirAll(filepath.Dir(o.Path), 0o700); err != nil {
		return nil, fmt.Errorf("create log directory: %w", err)
	}
	f, err := os.OpenFile(o.Path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	if o.MaxSize == 0 {
		return &logFile{output: f}, nil
	}
	_ = f.Close() // it exists with the right mode, which rotation keeps
	return &logFile{output: &lumberjack.Logger{
		Filename: o.Path, MaxAge: o.MaxAge, MaxBackups: o.MaxBackups, MaxSize: o.MaxSize, Compress: o.Compress,
	}}, nil
}

// stdout is not closed with the log.
type stdout struct{ io.Writer }

func (stdout) Close() error { return nil }

// Write implements io.Writer.
func (f *logFile) Write(line []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lineCutOff {
		line = append([]byte("\n"), line...)
	}
	n, err := f.output.Write(line)
	f.lineCutOff = n > 0 && n < len(line) || n == 0 && f.lineCutOff
	switch {
	case err != nil && f.lastError == nil:
		f.onFailure(err)
	case err == nil && f.lastError != nil:
		f.onRecovery()
	}
	f.lastError = err
	return n, err
}

// checkWritten returns the error of the last line.
func (f *logFile) checkWritten(*http.Request) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lastError != nil {
		return fmt.Errorf("audit events are being lost: %w", f.lastError)
	}
	return nil
}

// newBackend returns the library's backend on this file.
func (f *logFile) newBackend(o *options.AuditLogOptions) audit.Backend {
	gv, err := schema.ParseGroupVersion(o.GroupVersionString)
	if err != nil { // has been validated
		gv = schema.GroupVersion{Group: "audit.k8s.io", Version: "v1"}
	}
	b := auditlog.NewBackend(f, o.Format, gv)
	switch o.BatchOptions.Mode {
	case options.ModeBlocking:
		b = lossyBackend{b}
	case options.ModeBatch:
		b = buffered.NewBackend(b, o.BatchOptions.BatchConfig)
	}
	if o.TruncateOptions.Enabled {
		b = truncate.NewBackend(b, o.TruncateOptions.TruncateConfig, gv)
	}
	return b
}

// lossyBackend lets requests go on whose events were lost.
type lossyBackend struct{ audit.Backend }

// ProcessEvents implements audit.Sink.
func (t lossyBackend) ProcessEvents(events ...*auditinternal.Event) bool {
	t.Backend.ProcessEvents(events...)
	return true
}
