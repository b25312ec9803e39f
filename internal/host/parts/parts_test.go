package parts_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"skein.dev/skein/internal/host/parts"
)

type journal struct {
	mu    sync.Mutex
	lines []string
}

func (j *journal) add(s string) { j.mu.Lock(); j.lines = append(j.lines, s); j.mu.Unlock() }

func (j *journal) part(name string) parts.Part {
	return parts.Part{Name: name, Run: func(ctx context.Context) error {
		j.add("+" + name)
		<-ctx.Done()
		j.add("-" + name)
		return nil
	}}
}

func TestPartsStopInReverseOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		all := []parts.Part{j.part("store"), j.part("api"), j.part("kubelet")}
		for i := range all {
			all[i].Ready = func(context.Context) error { synctest.Wait(); return nil }
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := parts.Run(ctx, slog.New(slog.DiscardHandler), all); err != nil {
			t.Fatal(err)
		}
		want := []string{"+store", "+api", "+kubelet", "-kubelet", "-api", "-store"}
		if !slices.Equal(j.lines, want) {
			t.Errorf("got %v, want %v", j.lines, want)
		}
	})
}

func TestAFailingPartEndsThePeerAndNamesItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		boom := errors.New("boom")
		err := parts.Run(t.Context(), slog.New(slog.DiscardHandler), []parts.Part{
			j.part("store"),
			{Name: "api", Run: func(context.Context) error { return boom }},
		})
		if !errors.Is(err, boom) || !strings.HasPrefix(err.Error(), "api: ") {
			t.Errorf("got %v, want api: boom", err)
		}
	})
}

func TestAPartThatKeepsFailingIsReportedTriedOnAndTakenBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		var mu sync.Mutex // that it runs again is reported from elsewhere
		var reports []error
		starts := 0
		all := []parts.Part{
			j.part("store"),
			{
				Name: "dns", Restart: true, Report: func(err error) { mu.Lock(); reports = append(reports, err); mu.Unlock() },
				Run: func(ctx context.Context) error {
					if starts++; starts <= 20 {
						panic("port 53 is taken")
					}
					<-ctx.Done()
					return nil
				},
			},
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		begin := time.Now()
		if err := parts.Run(ctx, slog.New(slog.DiscardHandler), all); err != nil {
			t.Errorf("got %v from a part that works again", err)
		}
		if starts != 21 {
			t.Errorf("got %d starts, want 21", starts)
		}
		mu.Lock()
		defer mu.Unlock()
		if n := len(reports); n != 17 || !strings.Contains(reports[0].Error(), "port 53 is taken") || reports[n-1] != nil {
			t.Errorf("got %d reports %v, want its failures from the fifth on and then that it runs", n, reports)
		}
		if time.Since(begin) != time.Hour {
			t.Errorf("the peer ended after %v, before its context", time.Since(begin))
		}
	})
}

// A port that another program had may be free at any moment.
func TestAPartComesBackSoonAfterItsPortIsFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin, free := time.Now(), 10*time.Minute
		var ran time.Duration
		var mu sync.Mutex // that it runs again is noted from elsewhere
		var notes []string
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err := parts.Run(ctx, slog.New(slog.DiscardHandler), []parts.Part{{
			Name: "kubelet", Restart: true, Note: func(err error) { mu.Lock(); notes = append(notes, fmt.Sprint(err)); mu.Unlock() },
			Run: func(ctx context.Context) error {
				if time.Since(begin) < free {
					return fmt.Errorf("listen: %w", syscall.EADDRINUSE)
				}
				ran = time.Since(begin)
				<-ctx.Done()
				return nil
			},
		}})
		if err != nil || ran == 0 || ran > free+5*time.Second {
			t.Errorf("it runs %v after the start, %v; want soon after %v", ran, err, free)
		}
		mu.Lock()
		defer mu.Unlock()
		if len(notes) < 2 || notes[0] != "listen: address already in use" || notes[len(notes)-1] != "<nil>" {
			t.Errorf("notes %q: want the first failure at once, and in the end that it runs", notes)
		}
	})
}

func TestAPartComesBackSoonOnceThereIsAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin, back := time.Now(), 10*time.Minute
		var ran time.Duration
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err := parts.Run(ctx, slog.New(slog.DiscardHandler), []parts.Part{{
			Name: "provisioner", Restart: true,
			Run: func(ctx context.Context) error {
				if time.Since(begin) < back {
					return fmt.Errorf("create the storage class: %w", apierrors.NewServiceUnavailable("no quorum"))
				}
				ran = time.Since(begin)
				<-ctx.Done()
				return nil
			},
		}})
		if err != nil || ran == 0 || ran > back+5*time.Second {
			t.Errorf("it runs %v after the start, %v; want soon after %v", ran, err, back)
		}
	})
}

func TestAPartThatDoesNotEndHoldsNobodyForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		boom, free := errors.New("boom"), make(chan struct{})
		err := parts.Run(t.Context(), slog.New(slog.DiscardHandler), []parts.Part{
			j.part("store"),
			{Name: "proxy", Run: func(context.Context) error { <-free; return nil }},
			{Name: "api", Run: func(context.Context) error { return boom }},
		})
		if !errors.Is(err, boom) || !strings.Contains(err.Error(), "proxy: it does not exit") {
			t.Errorf("got %v, want boom and who hangs", err)
		}
		if !slices.Contains(j.lines, "-store") {
			t.Error("a part below it was not stopped")
		}
		close(free)
	})
}
