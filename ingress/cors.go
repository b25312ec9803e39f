package ingress

import (
	"net/http"

	"skein.dev/skein/ingress/route"
)

// answerPreflight answers a browser that asks whether a page may send its request; false: this
// is another request.
func answerPreflight(w http.ResponseWriter, r *http.Request, c route.CORS) bool {
	if len(c.Origins) == 0 || r.Method != http.MethodOptions || r.Header.Get("Access-Control-Request-Method") == "" {
		return false
	}
	setCORS(w.Header(), r, c)
	w.WriteHeader(http.StatusNoContent)
	return true
}

// setCORS sets the headers for pages of other sites, in place of the backend's.
func setCORS(h http.Header, r *http.Request, c route.CORS) {
	origin := c.AllowOrigin(r.Header.Get("Origin"))
	if origin == "" {
		return
	}
	for name, value := range map[string]string{
		"Access-Control-Allow-Origin": origin, "Access-Control-Allow-Methods": c.Methods, "Access-Control-Allow-Headers": c.Headers,
		"Access-Control-Expose-Headers": c.Expose, "Access-Control-Max-Age": c.MaxAge,
	} {
		if value != "" {
			h.Set(name, value)
		}
	}
	if c.Credentials {
		h.Set("Access-Control-Allow-Credentials", "true")
	}
	if origin != "*" {
		h.Add("Vary", "Origin")
	}
}
