package dataplane

import (
	"net/http"
	"time"

	"skein.dev/skein/ingress/route"
)

// admitRequest reports whether a request passes all guards of its rule; then leave must be called at its end. If
// not it has been answered. The guards that cost least come first.
func (h *handler) admitRequest(w http.ResponseWriter, r *http.Request, c *call) (leave func(), ok bool) {
	a := &c.Options.Access
	if a.Closed != "" {
		status := http.StatusServiceUnavailable
		if c.Owner.Kind != route.KindIngress {
			status = http.StatusInternalServerError // as the Gateway API has it
		}
		refuseRequest(w, r, "the "+c.Owner.Kind+" denies all requests: "+a.Closed, status)
		return nil, false
	}
	refused, needsLogin := a.JudgeAddress(c.visit.Client)
	if refused {
		refuseRequest(w, r, http.StatusText(http.StatusForbidden), http.StatusForbidden)
		return nil, false
	}
	release, within := h.limiter.Admit(c.Rule, c.visit.Client, time.Now())
	if !within {
		refuseRequest(w, r, "the client has sent too many requests", http.StatusServiceUnavailable) // ingress-nginx's status
		return nil, false
	}
	defer func() {
		if !ok { // also at the panic by which the proxy gives up a request to an auth-url
			release()
		}
	}()
	if a.Certificate != nil && !h.checkCertificate(w, r, c) || needsLogin && !h.checkLogin(w, r, c) {
		return nil, false
	}
	if a.Users.Name != "" {
		c.vouchForNone("Authorization") // the password is not the pod's to know
	}
	if a.Server != nil { // also where it has not been asked
		c.vouchForNone(a.Server.Passed...)
	}
	return release, true
}

func (h *handler) checkLogin(w http.ResponseWriter, r *http.Request, c *call) bool {
	a := &c.Options.Access
	return (a.Users.Name == "" || h.door.letIn(w, r, a)) && (a.Server == nil || h.checkWithServer(w, r, c))
}

// vouchForNone keeps the client's headers with these names from the pod. What has been vouched for stays.
func (c *call) vouchForNone(names ...string) {
	for _, name := range names {
		c.vouchForHeader(name, c.vouched.Values(name)...)
	}
}
