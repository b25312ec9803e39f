package rules

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"net/smtp"
	"slices"
	"strings"
	"time"
)

// email is sent by SMTP: with TLS from the start to port 465, else with STARTTLS (RFC 3207).
type email struct {
	Smarthost  string   `json:"smarthost"`
	Hello      string   `json:"hello"` // empty: localhost
	From       string   `json:"from"`
	To         []string `json:"to"`
	Username   string   `json:"username"`
	Password   string   `json:"password"`
	RequireTLS *bool    `json:"requireTLS"` // nil: true
}

// mailbox is a sender or a recipient.
type mailbox struct {
	path   string // in SMTP's commands, without the angle brackets
	header string // with the name, if there is one
}

// parseMailboxes reads address lists of RFC 5322. A bare name, such as root, is left to the server.
func parseMailboxes(lists ...string) ([]mailbox, error) {
	var all []mailbox
	for _, list := range lists {
		if list != "" && !strings.ContainsAny(list, "@<>,\" \t\r\n") {
			all = append(all, mailbox{list, list})
			continue
		}
		addresses, err := mail.ParseAddressList(list)
		if err != nil {
			return nil, fmt.Errorf("address %q: want ops@example.com or Ops <ops@example.com>: %w", list, err)
		}
		for _, a := range addresses {
			path := strings.Trim((&mail.Address{Address: a.Address}).String(), "<>") // quoted where it must be
			if a.Name == "" {
				all = append(all, mailbox{path, path})
			} else {
				all = append(all, mailbox{path, a.String()})
			}
		}
	}
	return all, nil
}

func (e *email) sendMessage(ctx context.Context, m *message) error {
	host, port, hostErr := net.SplitHostPort(e.Smarthost)
	from, fromErr := parseMailboxes(e.From)
	to, toErr := parseMailboxes(e.To...)
	if err := cmp.Or(hostErr, fromErr, toErr); err != nil {
		return err
	}
	if len(from) != 1 || len(to) == 0 {
		return errors.New("want one address in from, and one or more in to")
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
	if err := c.Hello(cmp.Or(e.Hello, "localhost")); err != nil {
		return err
	}
	if port != "465" && (e.RequireTLS == nil || *e.RequireTLS) {
		if err := c.StartTLS(secure); err != nil {
			return fmt.Errorf("STARTTLS: %w", err)
		}
	}
	if e.Username != "" {
		_, offered := c.Extension("AUTH")
		if err := c.Auth(e.chooseAuth(host, strings.Fields(strings.ToUpper(offered)))); err != nil {
			return err
		}
	}
	return transmitMail(c, from[0], to, composeMail(m, from[0], to, time.Now()))
}

// chooseAuth returns PLAIN unless the server offers LOGIN instead, as Microsoft 365 does. Both
// refuse a connection without TLS, unless the host is this machine.
func (e *email) chooseAuth(host string, offered []string) smtp.Auth {
	plain := smtp.PlainAuth("", e.Username, e.Password, host)
	if slices.Contains(offered, "LOGIN") && !slices.Contains(offered, "PLAIN") {
		return &loginAuth{plain: plain, answers: []string{e.Username, e.Password}}
	}
	return plain
}

// loginAuth is the mechanism LOGIN (draft-murchison-sasl-login), whose prompts differ by server.
type loginAuth struct {
	plain   smtp.Auth // judges the connection
	answers []string  // that are not given yet
}

// Start implements smtp.Auth.
func (a *loginAuth) Start(server *smtp.ServerInfo) (string, []byte, error) {
	_, _, err := a.plain.Start(server)
	return "LOGIN", nil, err
}

// Next implements smtp.Auth.
func (a *loginAuth) Next(_ []byte, more bool) ([]byte, error) {
	if !more {
		return nil, nil
	}
	if len(a.answers) == 0 {
		return nil, errors.New("AUTH LOGIN: the server asks for more than a name and a password")
	}
	answer := a.answers[0]
	a.answers = a.answers[1:]
	return []byte(answer), nil
}

func transmitMail(c *smtp.Client, from mailbox, to []mailbox, text string) error {
	if err := c.Mail(from.path); err != nil {
		return err
	}
	for _, one := range to {
		if err := c.Rcpt(one.path); err != nil {
			return err
		}
	}
	w, err := c.Data()
	if err != nil {
		return err
	}
	if _, err := io.WriteString(w, text); err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}
	_ = c.Quit() // the mail is accepted
	return nil
}

// composeMail returns the mail (RFC 5322). The subject is encoded, for a rule's author chooses it.
// Headers are folded: a line may have 998 bytes.
func composeMail(m *message, from mailbox, to []mailbox, now time.Time) string {
	var text strings.Builder
	subject := fmt.Sprintf("[%s:%d] %.200s", strings.ToUpper(m.Status), len(m.Alerts)+m.TruncatedAlerts, m.GroupLabels["alertname"])
	subject = strings.ReplaceAll(mime.QEncoding.Encode("utf-8", subject), "?= =?", "?=\r\n =?")
	var recipients []string
	for _, one := range to {
		recipients = append(recipients, one.header)
	}
	domain := "localhost"
	if at := strings.LastIndexByte(from.path, '@'); at >= 0 {
		domain = from.path[at+1:]
	}
	fmt.Fprintf(&text, "From: %s\r\nTo: %s\r\nSubject: %s\r\n", from.header, strings.Join(recipients, ",\r\n "), subject)
	fmt.Fprintf(&text, "Date: %s\r\nMessage-ID: <%s@%s>\r\n", now.Format(time.RFC1123Z), rand.Text(), domain)
	text.WriteString("MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n")
	body := quotedprintable.NewWriter(&text)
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
	return text.String()
}
