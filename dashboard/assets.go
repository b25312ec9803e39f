package dashboard

import (
	"compress/gzip"
	"crypto/rand"
	"embed"
	"io"
	"net/http"
	"path"
	"strings"
)

// assets are built from web/ by `make dashboard`. They stay compressed in the program's file and
// are sent from there.
//
//go:embed assets/*.gz
var assets embed.FS

// sourcesHash names the sources from which the assets were built.
//
//go:embed assets/sources.sha256
var sourcesHash string

//go:embed page.html
var page string

// pagePolicy is the Content-Security-Policy of the page. Scripts are allowed by nonce and not by
// origin, from which pods answer too.
const pagePolicy = "default-src 'none'; script-src 'nonce-{nonce}' 'strict-dynamic'; style-src 'nonce-{nonce}'; " +
	"img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'; trusted-types 'none'"

// servePage answers with the dashboard's one HTML page.
func servePage(w http.ResponseWriter, isLocal bool) {
	host := "peer"
	if isLocal {
		host = "local"
	}
	fill := strings.NewReplacer("{nonce}", rand.Text(), "{host}", host)
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", fill.Replace(pagePolicy))
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
	_, _ = fill.WriteString(w, page) // the client has gone
}

// serveAsset answers with a built file, or with 304 if the browser has it.
func serveAsset(w http.ResponseWriter, r *http.Request, name string) {
	file, err := assets.Open("assets/" + name + ".gz")
	if err != nil {
		http.NotFound(w, r)
		return
	}
	defer file.Close()
	h, tag := w.Header(), `W/"`+strings.TrimSpace(sourcesHash)+`"`
	h.Set("Etag", tag)
	h.Set("Cache-Control", "no-cache")
	h.Set("Vary", "Accept-Encoding")
	if r.Header.Get("If-None-Match") == tag {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	var content io.Reader = file
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		h.Set("Content-Encoding", "gzip")
	} else if content, err = gzip.NewReader(file); err != nil {
		writeStatus(w, http.StatusInternalServerError, "read "+name+": "+err.Error())
		return
	}
	h.Set("Content-Type", findContentType(name))
	h.Set("X-Content-Type-Options", "nosniff")
	_, _ = io.Copy(w, content) // the client has gone
}

// findContentType goes by the name alone: package mime would load the machine's tables.
func findContentType(name string) string {
	switch path.Ext(name) {
	case ".js":
		return "text/javascript; charset=utf-8"
	case ".css":
		return "text/css; charset=utf-8"
	case ".svg":
		return "image/svg+xml"
	}
	return "text/plain; charset=utf-8"
}
