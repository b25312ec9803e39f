package route

import (
	"cmp"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
)

// CORS lets pages of other sites call a backend that says nothing about them (the Fetch
// standard's cross-origin resource sharing). Its zero value leaves that to the backend.
type CORS struct {
	// Origins are the sites, each with its scheme; one label may be "*", and "*" alone is all.
	Origins []string
	// Methods, Headers, Expose and MaxAge are the values of the headers; empty: without the header.
	Methods, Headers, Expose, MaxAge string
	Credentials                      bool
}

// readCORS reads the annotations, with the defaults of ingress-nginx.
func readCORS(i *networkingv1.Ingress) (c CORS) {
	get := func(name string) string { return strings.TrimSpace(i.Annotations[annotationPrefix+name]) }
	if get("enable-cors") != "true" {
		return c
	}
	for origin := range strings.SplitSeq(cmp.Or(get("cors-allow-origin"), "*"), ",") {
		c.Origins = append(c.Origins, strings.TrimSpace(origin))
	}
	c.Methods = cmp.Or(get("cors-allow-methods"), "GET, PUT, POST, DELETE, PATCH, OPTIONS")
	c.Headers = cmp.Or(get("cors-allow-headers"), "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization")
	c.Expose, c.MaxAge = get("cors-expose-headers"), cmp.Or(get("cors-max-age"), "1728000")
	c.Credentials = get("cors-allow-credentials") != "false"
	return c
}

// AllowOrigin returns what a site is told about itself: "*", or its own name; empty: that it is
// not allowed.
func (c CORS) AllowOrigin(origin string) string {
	for _, o := range c.Origins {
		if o == "*" {
			return "*"
		}
		before, after, wild := strings.Cut(o, "*")
		label, ok := strings.CutPrefix(origin, before)
		if ok {
			label, ok = strings.CutSuffix(label, after)
		}
		if o == origin || wild && ok && label != "" && !strings.ContainsAny(label, "./:") {
			return origin
		}
	}
	return ""
}
