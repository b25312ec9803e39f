package daemon

import (
	"errors"
	"net/http"

	"skein.dev/skein/dashboard"
)

// serveBrowsers puts the dashboard before the API. Without it browsers are guarded all the same:
// behind a virtual address other peers serve it from the same origin.
func serveBrowsers(api http.Handler, withDashboard bool) http.Handler {
	if withDashboard {
		return dashboard.Wrap(api)
	}
	return dashboard.Guard(api)
}

// refuseBrowsers returns an authorize of the node API by which no page uses a browser's client certificate.
func refuseBrowsers(authorize func(*http.Request) error) func(*http.Request) error {
	return func(r *http.Request) error {
		if dashboard.IsBrowserWithCertificate(r) {
			return errors.New("a browser's client certificate is not accepted here: send the request through the API server")
		}
		return authorize(r)
	}
}
