package rules

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http"
	"net/smtp"
	"slices"
	"strings"
	"time"
)

// webhook gets a POST with the message as JSON.
type webhook struct {
	URL     string            `json:"url"`
	Headers map[string]string `json:"headers"`
}

// sendMessage follows no redirect. Its errors do not have the URL, which is often the secret.
func (w *webhook) sendMessage(ctx context.Context, m *message) error {
	body, _ := json.Marshal(m) // of texts and times
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.URL, bytes.NewReader(body))
	if err != nil {
		return errors.New("its url cannot be read")
	}
	req.Header.Set("Content-Type", "application/json")
	if password, ok := req.URL.User.Password(); ok {
		req.SetBasicAuth(req.URL.User.Username(), password)
	}
	for name, value := range w.Headers {
		req.Header.Set(name, value)
	}
	resp, err := (&http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return err
	}
	_ = resp.Body.Close() // not read
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("it answers with status %d", resp.StatusCode)
	}
	return nil
}

// email is sent by SMTP: with TLS from the start to port 465, else with STARTTLS (RFC 3207).
type email struct {
	Smarthost  string   `json:"smarthost"`
	From       string   `json:"from"`
	To         []string `json:"to"`
	Username   string   `json:"username"`
	Password   string   `json:"password"`
	RequireTLS *bool    `json:"requireTLS"` // nil: true
}

func (e *email) sendMessage(ctx context.Context, m *message) error {
	host, port, err := net.SplitHostPort(e.Smarthost)
	if err != nil {
		return err
	}
	raw, err := (&net.Dialer{}).DialContext(ctx, "tcp", e.Smarthost)
	if err != nil {
		return err
	}
	defer func() { _ = raw.Close() }() // the server has answered all
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	conn, secure := raw, &tls.Config{ServerName: host}
	if port == "465" {
		conn = tls.Client(raw, secure)
	}
	c, err := smtp.NewClient(conn, host)
	if err != nil {
		return err
	}
	if port != "465" && (e.RequireTLS == nil || *e.RequireTLS) {
		if err := c.StartTLS(secure); err != nil {
			return fmt.Errorf("STARTTLS: %w", err)
		}
	}
	if e.Username != "" { // refused without TLS, unless the host is this machine
		if err := c.Auth(smtp.PlainAuth("", e.Username, e.Password, host)); err != nil {
			return err
		}
	}
	return e.transmitMail(c, m)
}

func (e *email) transmitMail(c *smtp.Client, m *message) error {
	if err := c.Mail(e.From); err != nil {
		return err
	}
	for _, to := range e.To {
		if err := c.Rcpt(to); err != nil {
			return err
		}
	}
	w, err := c.Data()
	if err != nil {
		return err
	}
	if _, err := io.WriteString(w, e.composeMail(m, time.Now())); err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}
	_ = c.Quit() // the mail is accepted
	return nil
}

// composeMail returns the mail (RFC 5322). The subject is encoded: a rule's author chooses it.
func (e *email) composeMail(m *message, now time.Time) string {
	var mail strings.Builder
	subject := fmt.Sprintf("[%s:%d] %.200s", strings.ToUpper(m.Status), len(m.Alerts)+m.TruncatedAlerts, m.GroupLabels["alertname"])
	fmt.Fprintf(&mail, "From: %s\r\nTo: %s\r\nSubject: %s\r\nDate: %s\r\n", e.From, strings.Join(e.To, ", "), mime.QEncoding.Encode("utf-8", subject), now.Format(time.RFC1123Z))
	mail.WriteString("MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n")
	body := quotedprintable.NewWriter(&mail)
	for _, a := range m.Alerts {
		fmt.Fprintf(body, "%s, began %s\n", a.Status, a.StartsAt.UTC().Format(time.RFC3339))
		for _, pairs := range []map[string]string{a.Annotations, a.Labels} {
			for _, name := range slices.Sorted(maps.Keys(pairs)) {
				fmt.Fprintf(body, "  %s: %s\n", name, pairs[name])
			}
		}
		fmt.Fprintln(body)
	}
	_ = body.Close() // into memory
	return mail.String()
}
