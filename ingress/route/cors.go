package route

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
)

// CORS lets pages of other sites call a backend that says nothing about them (the Fetch
// standard's cross-origin resource sharing). Its zero value leaves that to the backend.
type CORS struct {
	// Origins are the sites, each with its scheme; one label may be "*", and "*" alone is all.
	Origins []string
	// Echo follows the Gateway API (GEP-1767), not ingress-nginx: "*" in an origin stands for any
	// number of labels, and in place of a "*" clients are told what they have asked for, since
	// browsers take no wildcard together with credentials.
	Echo bool
	// Methods, Headers, Expose and MaxAge are the values of the headers; empty: without the header.
	Methods, Headers, Expose, MaxAge string
	Credentials                      bool
}

// readCORS reads the annotations, with the defaults of ingress-nginx.
func readCORS(i *networkingv1.Ingress) (c CORS) {
	get := func(name string) string { return readText(i, name) }
	if !readFlag(i, "enable-cors", false) {
		return c
	}
	for origin := range strings.SplitSeq(cmp.Or(get("cors-allow-origin"), "*"), ",") {
		c.Origins = append(c.Origins, strings.TrimSpace(origin))
	}
	c.Methods = cmp.Or(get("cors-allow-methods"), "GET, PUT, POST, DELETE, PATCH, OPTIONS")
	c.Headers = cmp.Or(get("cors-allow-headers"), "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization")
	c.Expose, c.MaxAge = get("cors-expose-headers"), cmp.Or(get("cors-max-age"), "1728000")
	c.Credentials = readFlag(i, "cors-allow-credentials", true)
	return c
}

// SetHeaders sets the headers of an answer, in place of the backend's, for a request with the
// headers asked.
func (c *CORS) SetHeaders(h, asked http.Header) {
	if len(c.Origins) == 0 {
		return
	}
	origin := c.allowOrigin(asked.Get("Origin"))
	if origin != "*" {
		h.Add("Vary", "Origin")
	}
	if c.Echo { // the backend allows nothing that the route does not
		maps.DeleteFunc(h, func(name string, _ []string) bool { return strings.HasPrefix(name, "Access-Control-") })
	}
	if origin == "" {
		return
	}
	methods, headers, expose := c.Methods, c.Headers, c.Expose
	if c.Echo && methods == "*" {
		methods = asked.Get("Access-Control-Request-Method")
	}
	if c.Echo && headers == "*" {
		headers = strings.Join(asked.Values("Access-Control-Request-Headers"), ", ")
	}
	if c.Echo && expose == "*" && c.Credentials {
		expose = strings.Join(slices.Sorted(maps.Keys(h)), ", ")
	}
	for name, value := range map[string]string{
		"Access-Control-Allow-Origin": origin, "Access-Control-Allow-Methods": methods, "Access-Control-Allow-Headers": headers,
		"Access-Control-Expose-Headers": expose, "Access-Control-Max-Age": c.MaxAge,
	} {
		if value != "" {
			h.Set(name, value)
		}
	}
	if c.Credentials {
		h.Set("Access-Control-Allow-Credentials", "true")
	}
}

// IsPreflight reports whether a browser asks if a page may send its request, and c has the answer.
func (c *CORS) IsPreflight(r *http.Request) bool {
	return len(c.Origins) > 0 && r.Method == http.MethodOptions && r.Header.Get("Access-Control-Request-Method") != ""
}

// allowOrigin returns what a site is told about itself: "*", or its own name; empty: that it is
// not allowed.
func (c *CORS) allowOrigin(origin string) string {
	outside := "./:" // of what a wildcard stands for
	if c.Echo {
		outside = "/:"
	}
	for _, o := range c.Origins {
		switch {
		case o == "*" && c.Echo:
			return origin
		case o == "*":
			return "*"
		}
		before, after, wild := strings.Cut(o, "*")
		label, ok := strings.CutPrefix(origin, before)
		if ok {
			label, ok = strings.CutSuffix(label, after)
		}
		if o == origin || wild && ok && label != "" && !strings.ContainsAny(label, outside) {
			return origin
		}
	}
	return ""
}
