package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"skein.dev/skein/api/sleep"
)

// span is what one watch saw without a gap, from one revision to another.
type span struct {
	peer     int
	from, to int64
	events   map[int64]string // what happened, by revision
}

// watched collects what all watches saw, and what writers were told.
type watched struct {
	mu           sync.Mutex // guards the fields below
	acknowledged map[int64]string
	spans        []*span
	problems     []string
}

func describeEvent(key, value string) string { return key + "=" + value }

// addWrite records the answer to a write.
func (w *watched) addWrite(revision, key, value string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n, err := strconv.ParseInt(revision, 10, 64); err == nil {
		w.acknowledged[n] = describeEvent(key, value)
	}
}

// addEvent records an event of s.
func (w *watched) addEvent(s *span, revision int64, event string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if revision <= s.to && event != "" {
		w.problems = append(w.problems, fmt.Sprintf("watch on p%d: revision %d (%s) after %d", s.peer+1, revision, event, s.to))
	}
	if event != "" {
		s.events[revision] = event
	}
	s.to = max(s.to, revision)
}

// findProblems returns all gaps, duplicates and contradictions.
func (w *watched) findProblems() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	all := maps.Clone(w.acknowledged)
	problems := slices.Clone(w.problems)
	for _, s := range w.spans {
		for rev, event := range s.events {
			if other, ok := all[rev]; ok && other != event {
				problems = append(problems, fmt.Sprintf("revision %d is %q on p%d, and %q elsewhere", rev, event, s.peer+1, other))
			}
			all[rev] = event
		}
	}
	for _, s := range w.spans {
		for rev, event := range all {
			if _, seen := s.events[rev]; !seen && rev > s.from && rev <= s.to {
				problems = append(problems, fmt.Sprintf("watch on p%d from %d to %d: %q at %d is missing", s.peer+1, s.from, s.to, event, rev))
			}
		}
	}
	slices.Sort(problems)
	return problems
}

// watchRegisters follows all registers through one peer until ctx ends. Where history is no longer
// kept it begins anew.
func (r *run) watchRegisters(ctx context.Context, peer int) {
	var s *span
	for ctx.Err() == nil {
		if s == nil {
			list, err := r.mesh.clientOf(peer).CoreV1().ConfigMaps(namespace).List(ctx, metav1.ListOptions{LabelSelector: selector, Limit: 1})
			if err != nil {
				_ = sleep.For(ctx, 200*time.Millisecond)
				continue
			}
			from, _ := strconv.ParseInt(list.ResourceVersion, 10, 64) // ours are numbers
			s = &span{peer: peer, from: from, to: from, events: map[int64]string{}}
			r.watched.mu.Lock()
			r.watched.spans = append(r.watched.spans, s)
			r.watched.mu.Unlock()
		}
		if !r.continueWatch(ctx, peer, s) {
			s = nil
		}
		_ = sleep.For(ctx, 200*time.Millisecond)
	}
}

// continueWatch goes on with s until the watch ends, and reports whether s may be gone on with.
func (r *run) continueWatch(ctx context.Context, peer int, s *span) bool {
	w, err := r.mesh.clientOf(peer).CoreV1().ConfigMaps(namespace).Watch(ctx, metav1.ListOptions{
		LabelSelector: selector, ResourceVersion: strconv.FormatInt(s.to, 10), AllowWatchBookmarks: true,
	})
	if err != nil {
		return !isGone(err)
	}
	defer w.Stop()
	for e := range w.ResultChan() {
		if e.Type == watch.Error {
			return !isGone(apierrors.FromObject(e.Object))
		}
		cm, ok := e.Object.(*corev1.ConfigMap)
		if !ok {
			continue
		}
		rev, err := strconv.ParseInt(cm.ResourceVersion, 10, 64)
		if err != nil {
			continue
		}
		event := describeEvent(cm.Name, cm.Data["v"])
		switch e.Type {
		case watch.Deleted:
			event = describeEvent(cm.Name, "")
		case watch.Bookmark:
			event = ""
		default:
		}
		r.watched.addEvent(s, rev, event)
	}
	return true
}

// isGone reports whether the history behind a watch is no longer kept.
func isGone(err error) bool { return apierrors.IsGone(err) || apierrors.IsResourceExpired(err) }
