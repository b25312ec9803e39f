package ingress

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"time"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/ingress/feed"
)

const (
	// drainWithin bounds the end of a data plane that is no longer needed.
	drainWithin = feed.ShutdownGrace + 2*time.Second
	// A data plane that fails is replaced at once, unless the one before has failed less than so long ago. That is
	// more than it takes to find out that one hangs.
	failsAgainWithin = 30 * time.Second
	// answerAtStop is how long a server that stops waits for an answer. That is more than its withdrawal takes.
	answerAtStop = 2 * time.Second
)

// child is one life of the data plane.
type child struct {
	orders *feed.Channel
	kill   context.CancelFunc
	ended  chan struct{} // closed when it has
	status error         // of its end
	broken chan struct{} // closed when it has ended or hangs

	has feed.State // Run's
}

// failure returns a channel that is closed when the child must be replaced; nil if there is none.
func (c *child) failure() <-chan struct{} {
	if c == nil {
		return nil
	}
	return c.broken
}

// feedDataPlane returns when a data plane has the state, or none runs because the state has no socket. One that
// has ended or hangs is replaced; meanwhile new clients wait in the sockets' queues.
func (s *Server) feedDataPlane(ctx context.Context, state feed.State) error {
	s.ordered.Store(&state)
	for s.child != nil || len(state.Sockets) > 0 {
		var err error
		if s.child == nil {
			err = s.startChild(ctx)
		}
		if err == nil {
			err = s.child.sendState(state, s.cfg.HangsAfter)
		}
		if err == nil {
			break
		}
		if c := s.child; c != nil {
			c.kill()
			<-c.ended
			err = fmt.Errorf("%w (%v)", err, c.status) //nolint:errorlint // it may be nil
			s.retireChild()
		}
		if ctx.Err() != nil || time.Since(s.lastFailure) < failsAgainWithin {
			return fmt.Errorf("run data plane: %w", err)
		}
		s.lastFailure = time.Now()
		s.log.WarnContext(ctx, "data plane exited or is unresponsive, restarting it", "err", err)
	}
	if len(state.Sockets) == 0 {
		s.retireChild()
	}
	return nil
}

// sendState sends what the child does not have yet, and waits until it serves that.
func (c *child) sendState(state feed.State, within time.Duration) error {
	order, files, err := feed.NewOrder(c.has, state)
	if err != nil {
		return err
	}
	select {
	case <-c.broken: // the call tells why
	default:
		if len(order.Objects)+len(order.Backends)+len(order.Sockets) == 0 && maps.Equal(c.has.Machines, state.Machines) {
			return nil
		}
	}
	c.has = state
	return c.orders.Call(within, order, &feed.Receipt{}, files...)
}

// startChild starts a data plane that has no state yet. It sets s.child also if that then fails.
func (s *Server) startChild(ctx context.Context) error {
	orders, theirs, err := feed.NewChannel()
	if err != nil {
		return err
	}
	forget := context.AfterFunc(ctx, func() { time.AfterFunc(answerAtStop, orders.Close) })
	ctx, kill := context.WithCancel(context.WithoutCancel(ctx)) // its requests have a moment to finish
	c := &child{orders: orders, kill: kill, ended: make(chan struct{}), broken: make(chan struct{})}
	s.child = c
	s.children.Go(func() {
		defer forget()
		defer kill()
		defer close(c.ended)
		c.status = s.cfg.RunDataPlane(ctx, theirs)
	})
	questions, asking, err := feed.NewChannel()
	if err != nil {
		return err
	}
	defer asking.Close()
	context.AfterFunc(ctx, questions.Close)
	s.children.Go(func() { s.answerQuestions(ctx, questions) })
	files := []int{int(asking.Fd())}
	if s.cfg.AccessLog != nil {
		lines, writing, err := os.Pipe()
		if err != nil {
			return fmt.Errorf("create pipe for the access log: %w", err)
		}
		defer writing.Close()
		go s.copyAccessLog(ctx, lines) // it is not waited for: its disk may hang
		files = append(files, int(writing.Fd()))
	}
	if err := orders.Call(s.cfg.HangsAfter, feed.Hello{}, &feed.Receipt{}, files...); err != nil {
		return err
	}
	s.cfg.Metrics.from.Store(&metricSource{orders, s.cfg.HangsAfter})
	s.children.Go(func() { c.checkPulse(s.cfg.HangsAfter) })
	return nil
}

// checkPulse asks the child now and then whether it lives, and closes c.broken when it does not.
func (c *child) checkPulse(hangsAfter time.Duration) {
	defer close(c.broken)
	for {
		select {
		case <-c.ended:
			return
		case <-time.After(hangsAfter / 5):
		}
		if c.orders.Call(hangsAfter, feed.Order{Ping: true}, &feed.Receipt{}) != nil {
			return
		}
	}
}

// retireChild has the data plane, if there is one, finish its requests and end.
func (s *Server) retireChild() {
	if c := s.child; c != nil {
		s.child = nil
		s.cfg.Metrics.from.Store(nil)
		c.orders.Close()
		time.AfterFunc(drainWithin, c.kill)
	}
}

// answerQuestions answers a data plane until the channel is closed.
func (s *Server) answerQuestions(ctx context.Context, questions *feed.Channel) {
	defer questions.Close()
	for {
		var q feed.Question
		if _, err := questions.Receive(&q); err != nil {
			return
		}
		began := time.Now()
		if q.Trouble != nil {
			s.tellOfTrouble(*q.Trouble)
		}
		a := q.Address
		if questions.Send(a.IsValid() && (s.cfg.IsInside(a) || s.hasAddress(a) || !q.Granted && s.claimed.isClaimed(a, began))) != nil {
			return
		}
		_ = sleep.For(ctx, 3*time.Since(began)) // questions that never stop get a quarter of a core
	}
}

// copyAccessLog writes what a data plane logs until that has ended: whole lines, between which the file
// may be rotated.
func (s *Server) copyAccessLog(ctx context.Context, from *os.File) {
	defer from.Close()
	lines := bufio.NewScanner(from)
	lines.Buffer(make([]byte, 64<<10), 1<<20)
	lines.Split(func(data []byte, _ bool) (int, []byte, error) {
		if n := bytes.LastIndexByte(data, '\n') + 1; n > 0 {
			return n, data[:n], nil
		}
		return 0, nil, nil
	})
	for lines.Scan() {
		if _, err := s.cfg.AccessLog.Write(lines.Bytes()); err != nil && s.notes.isDue("access log", time.Now()) {
			s.log.WarnContext(ctx, "access log lines were dropped", "err", err)
		}
	}
}
