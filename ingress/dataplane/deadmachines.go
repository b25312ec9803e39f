package dataplane

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/route"
)

// errMachineDied says that a request was sent to a pod whose machine has died since.
var errMachineDied = errors.New("the pod's machine is down")

// errDeadline says that a request has taken longer than its rule allows.
var errDeadline = errors.New("the request timed out")

// call is a request on its way, or a connection, with the rule by which it is served. That of a
// request is a value of its context.
type call struct {
	*route.Rule

	backend  *route.Backend
	targets  targets // as they were when the rule was found
	udp      bool
	end      context.CancelCauseFunc
	silence  *silence    // of the pod; nil: it has no limit
	deadline *time.Timer // nil: there is none
	pod      string      // the address that was asked last
	status   int         // of the answer; 0: there is none yet

	// The fields below are of a client's request alone.
	visit    route.Visit
	table    *route.Table    // that has the rule
	settings *route.Settings // of its port
	target   *url.URL        // by which the pod is asked
	vouched  http.Header     // what the pod gets in place of the client's headers with these names
	cookies  []string        // that the server of an auth-url sets
	answer   http.Header     // that the client gets
}

type callKey struct{}

func (c *call) nameBackend(b *route.Backend) feed.BackendKey {
	if c.udp {
		return feed.NewBackendKey(b, "udp")
	}
	return feed.NewBackendKey(b, "tcp")
}

// countLoad counts the call for its Service until end is called.
func (c *call) countLoad() (end func()) {
	t := c.targets[c.nameBackend(c.backend)]
	if t == nil {
		return func() {}
	}
	t.load.requests.Add(1)
	t.load.active.Add(1)
	return func() { t.load.active.Add(-1) }
}

// begin returns the request with its call. end must be called when it is answered.
func (c *call) begin(r *http.Request) (with *http.Request, end func()) {
	ctx, cancel := context.WithCancelCause(r.Context())
	c.end = cancel
	r = r.WithContext(context.WithValue(ctx, callKey{}, c))
	if limit := c.Options.Deadline; limit > 0 {
		c.deadline = time.AfterFunc(limit, func() { cancel(errDeadline) })
	}
	if o := &c.Options; o.Timeout+o.SendTimeout > 0 && r.Header.Get("Upgrade") == "" {
		c.silence = limitSilence(r, o, func() { cancel(errSilent) })
	}
	return r, func() {
		if c.silence != nil {
			c.silence.timer.Stop()
		}
		c.liftDeadline()
		cancel(nil)
	}
}

func (c *call) liftDeadline() {
	if c.deadline != nil {
		c.deadline.Stop()
	}
}

func findCall(ctx context.Context) *call {
	c, _ := ctx.Value(callKey{}).(*call)
	return c
}

// deadMachines ends the calls to pods whose machine has died: nothing else would for a quarter of an
// hour, in which the kernel sends again what nobody takes.
type deadMachines struct {
	mu      sync.Mutex // guards the fields below
	dead    map[member.Name]bool
	suspect map[member.Name]bool
	calls   map[*call]member.Name // by the machine of their pod
}

// setStates says which machines are dead or suspect now, and ends the calls to the dead.
func (d *deadMachines) setStates(states map[member.Name]member.State) {
	dead, suspect := map[member.Name]bool{}, map[member.Name]bool{}
	for name, state := range states {
		dead[name], suspect[name] = state == member.Dead, state == member.Suspect
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dead, d.suspect = dead, suspect
	for c, on := range d.calls {
		if dead[on] {
			c.end(errMachineDied)
		}
	}
}

func (d *deadMachines) isDead(machine member.Name) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.dead[machine]
}

// putSuspectsLast moves the endpoints on suspect machines behind the others, whose order stays.
func (d *deadMachines) putSuspectsLast(all []feed.Endpoint) {
	d.mu.Lock()
	suspect := d.suspect // it is replaced, never changed
	d.mu.Unlock()
	next := 0
	for i, at := range all {
		if !suspect[at.Machine] {
			all[next], all[i] = at, all[next]
			next++
		}
	}
}

// noteCall notes that a call was sent to a pod on that machine. ctx is the call's.
func (d *deadMachines) noteCall(ctx context.Context, c *call, machine member.Name) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dead[machine] {
		c.end(errMachineDied)
		return
	}
	if d.calls == nil {
		d.calls = map[*call]member.Name{}
	}
	if _, again := d.calls[c]; !again {
		context.AfterFunc(ctx, func() { d.forgetCall(c) })
	}
	d.calls[c] = machine
}

func (d *deadMachines) forgetCall(c *call) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.calls, c)
}
