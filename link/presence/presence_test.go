package presence_test

import (
	"context"
	"errors"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/link/presence"
)

// connect returns both ends of a connection, their sessions, and what ends each with why.
func connect(t *testing.T) (ends [2]net.Conn, sessions [2]*presence.Session) {
	t.Helper()
	ends[0], ends[1] = net.Pipe()
	return ends, [2]*presence.Session{presence.NewSession(ends[0], 0), presence.NewSession(ends[1], 64)}
}

func ignore(presence.Message) error { return nil }

func TestBothEndsStayWhileBothLive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := connect(t)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 2)
		for _, one := range s {
			go func() { ended <- one.Run(ctx, ignore) }()
		}
		select {
		case err := <-ended:
			t.Errorf("one end gave up: %v", err)
		case <-time.After(time.Hour):
		}
		cancel()
		for range s {
			if err := <-ended; err != nil && !errors.Is(err, presence.ErrHungUp) {
				t.Error(err)
			}
		}
	})
}

func TestOneThatFallsSilentIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ends, s := connect(t)
		defer ends[1].Close()
		go func() { // a machine whose kernel takes packets and whose daemon hangs
			b := make([]byte, 100)
			for {
				if _, err := ends[1].Read(b); err != nil {
					return
				}
			}
		}()
		began := time.Now()
		if err := s[0].Run(t.Context(), ignore); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("it ended with %v", err)
		}
		if took := time.Since(began); took != presence.Silence {
			t.Errorf("it noticed after %v", took)
		}
	})
}

func TestMessagesArriveWholeAndInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := connect(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = s[1].Run(ctx, ignore) }()
		got := make(chan presence.Message, 3)
		go func() {
			_ = s[0].Run(ctx, func(m presence.Message) error {
				got <- m
				return nil
			})
		}()
		for _, m := range []presence.Message{{Hello: &presence.Hello{Boot: "b"}}, {Bye: presence.Leaving}} {
			if err := s[1].Send(m); err != nil {
				t.Fatal(err)
			}
		}
		if m := <-got; m.Hello == nil || m.Hello.Boot != "b" {
			t.Errorf("first %+v", m)
		}
		if m := <-got; m.Bye != presence.Leaving {
			t.Errorf("then %+v", m)
		}
	})
}

func TestAMessageBeyondTheLimitEndsTheSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := connect(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = s[0].Run(ctx, ignore) }()
		ended := make(chan error, 1)
		go func() { ended <- s[1].Run(ctx, ignore) }()
		_ = s[0].Send(presence.Message{Hello: &presence.Hello{Boot: string(make([]byte, 100))}}) // cut off by the other end
		if err := <-ended; err == nil {
			t.Error("a long message was taken")
		}
	})
}
