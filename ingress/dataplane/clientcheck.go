package dataplane

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"skein.dev/skein/ingress/route"
)

// verifyAgainAfter is how long a connection's certificate is not verified again, unless its authorities change.
const verifyAgainAfter = time.Minute

var errNoCertificate = errors.New("the client did not present a certificate")

// verification is what came of a connection's certificate.
type verification struct {
	by    *authorities
	depth int
	at    time.Time
	err   error
}

// askForCertificate has the handshake ask for a certificate, if the Ingresses of the host want one. It is verified with
// each request: a connection may ask for any host, and outlive a change of the authorities.
func (h *handler) askForCertificate(config *tls.Config, g *greeting) {
	name, asked := g.listener.Table.FindClientAuthorities(g.host)
	if g.asked = asked; !asked {
		return
	}
	config.ClientAuth, config.SessionTicketsDisabled = tls.RequestClientCert, true // a session may be from before one was asked for
	if a, err := h.authorities.findAuthorities(name); err == nil {
		config.ClientCAs = a.pool
	}
}

// checkCertificate reports whether the client has the certificate that its rule wants. If not it has been answered.
func (h *handler) checkCertificate(w http.ResponseWriter, r *http.Request, c *call) bool {
	check := c.Options.Access.Certificate
	c.vouchForHeader("Ssl-Client-Verify", "NONE")
	if check.Verify == route.VerifyOff && check.Subject == nil {
		return true
	}
	by, err := h.authorities.findAuthorities(check.Secret)
	if err != nil {
		refuseRequest(w, r, "the Ingress denies all requests: "+err.Error(), http.StatusServiceUnavailable)
		return false
	}
	g := findGreeting(r)
	if g != nil && !g.asked && check.Verify != route.VerifyOff {
		if _, asked := c.table.FindClientAuthorities(c.visit.Host); asked { // else a new connection would fare no better
			w.Header().Set("Connection", "close")
			refuseRequest(w, r, "the connection was made without asking for a client certificate", http.StatusMisdirectedRequest)
			return false
		}
	}
	subject, shown := "", g != nil && len(r.TLS.PeerCertificates) > 0
	if err = errNoCertificate; shown {
		err = g.verifyClient(r.TLS, by, check.Depth)
		subject = c.vouchForCertificate(r.TLS, err)
	}
	switch bad := err != nil && (check.Verify == route.VerifyOn || check.Verify == route.VerifyOptional && shown); {
	case bad && check.ErrorPage != "":
		w.Header().Set("Location", c.Expand(check.ErrorPage, c.visit))
		w.WriteHeader(http.StatusFound)
	case bad:
		refuseRequest(w, r, "the Ingress needs a client certificate: "+err.Error(), http.StatusBadRequest)
	case check.Subject != nil && !check.Subject.MatchString(subject):
		refuseRequest(w, r, "client certificate unauthorized", http.StatusForbidden)
	default:
		return true
	}
	return false
}

// findGreeting returns the connection of a request; nil: it has no TLS.
func findGreeting(r *http.Request) *greeting {
	conn, ok := r.Context().Value(connKey{}).(*tls.Conn)
	if !ok || r.TLS == nil {
		return nil
	}
	g, _ := conn.NetConn().(*greeting)
	return g
}

func (g *greeting) verifyClient(state *tls.ConnectionState, by *authorities, depth int) error {
	last, now := g.verified.Load(), time.Now()
	if last == nil || last.by != by || last.depth != depth || now.Sub(last.at) > verifyAgainAfter {
		last = &verification{by, depth, now, by.verifyClient(state.PeerCertificates, depth, now)}
		g.verified.Store(last)
	}
	return last.err
}

// vouchForCertificate tells the pod of a certificate in the headers of ingress-nginx, and returns its subject.
func (c *call) vouchForCertificate(state *tls.ConnectionState, failed error) string {
	leaf, result := state.PeerCertificates[0], "SUCCESS"
	if failed != nil {
		result = "FAILED:" + failed.Error()
	}
	subject := formatName(leaf.RawSubject)
	c.vouchForHeader("Ssl-Client-Verify", result)
	c.vouchForHeader("Ssl-Client-Subject-Dn", subject)
	c.vouchForHeader("Ssl-Client-Issuer-Dn", formatName(leaf.RawIssuer))
	if c.Options.Access.Certificate.PassCertificate {
		c.vouchForHeader("Ssl-Client-Cert", route.EscapeComponent(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf.Raw}))))
	}
	return subject
}

// formatName writes a name as RFC 2253 has it, in the certificate's own order and with OpenSSL's
// words for three attributes that package pkix has none for.
func formatName(der []byte) string {
	var name pkix.RDNSequence
	if _, err := asn1.Unmarshal(der, &name); err != nil {
		return ""
	}
	words := map[string]string{"1.2.840.113549.1.9.1": "emailAddress", "0.9.2342.19200300.100.1.25": "DC", "0.9.2342.19200300.100.1.1": "UID"}
	var parts []string
	for _, set := range slices.Backward(name) {
		if len(set) != 1 || words[set[0].Type.String()] == "" {
			parts = append(parts, pkix.RDNSequence{set}.String())
			continue
		}
		asCommonName := pkix.RDNSequence{{{Type: asn1.ObjectIdentifier{2, 5, 4, 3}, Value: set[0].Value}}}
		parts = append(parts, words[set[0].Type.String()]+strings.TrimPrefix(asCommonName.String(), "CN"))
	}
	return strings.Join(parts, ",")
}
