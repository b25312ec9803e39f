package ingress

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"skein.dev/skein/api/member"
	"skein.dev/skein/ingress/route"
)

// errMachineDied says that a request was sent to a pod whose machine has died since.
var errMachineDied = errors.New("the machine of the pod has died")

// call is a request on its way, with the rule by which it is served. It is a value of the request's
// context.
type call struct {
	*route.Rule

	end     context.CancelCauseFunc
	silence *silence // of the pod; nil: it has no limit
	status  int      // of the answer; 0: there is none yet
}

type callKey struct{}

// beginCall returns the request with its call. end must be called when it is answered.
func beginCall(r *http.Request, rule *route.Rule) (with *http.Request, end func()) {
	ctx, cancel := context.WithCancelCause(r.Context())
	c := &call{Rule: rule, end: cancel}
	r = r.WithContext(context.WithValue(ctx, callKey{}, c))
	if rule.Options.Timeout <= 0 || r.Header.Get("Upgrade") != "" {
		return r, func() { cancel(nil) }
	}
	c.silence = limitSilence(r, rule.Options.Timeout, func() { cancel(errSilent) })
	return r, func() { c.silence.timer.Stop(); cancel(nil) }
}

func findCall(ctx context.Context) *call {
	c, _ := ctx.Value(callKey{}).(*call)
	return c
}

// deadMachines ends the calls to pods whose machine has died: nothing else would for a quarter of an
// hour, in which the kernel sends again what nobody takes.
type deadMachines struct {
	mu    sync.Mutex // guards the fields below
	dead  map[member.Name]bool
	calls map[*call]member.Name // by the machine of their pod
}

// followMembers ends calls as machines die, until ctx ends.
func (d *deadMachines) followMembers(ctx context.Context, view member.View) {
	for {
		changed := view.Changed()
		dead := map[member.Name]bool{}
		for _, p := range view.Peers() {
			if p.State == member.Dead {
				dead[p.Name] = true
			}
		}
		d.setDead(dead)
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

func (d *deadMachines) setDead(dead map[member.Name]bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dead = dead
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
