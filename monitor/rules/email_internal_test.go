package rules

import (
	"encoding/base64"
	"io"
	"net"
	"net/mail"
	"net/smtp"
	"net/textproto"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/prometheus/model/labels"
)

// converse sends a mail to a server that offers these mechanisms. It returns the client's lines, with
// the answers to challenges decoded, and the mail.
func converse(t *testing.T, e email, mechanisms, alertName string) (lines []string, text string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		conn, err := l.Accept()
		if err != nil {
			return
		}
		c := textproto.NewConn(conn)
		defer c.Close()
		for reply := "220 here"; c.PrintfLine("%s", reply) == nil; {
			line, err := c.ReadLine()
			if err != nil {
				return
			}
			if strings.HasPrefix(reply, "334") {
				plain, _ := base64.StdEncoding.DecodeString(line)
				line = string(plain)
			}
			switch lines = append(lines, line); {
			case strings.HasPrefix(line, "EHLO"):
				reply = "250-here\r\n250 AUTH " + mechanisms
			case line == "AUTH LOGIN":
				reply = "334 VXNlcm5hbWU6"
			case line == e.Username:
				reply = "334 UGFzc3dvcmQ6"
			case line == e.Password || strings.HasPrefix(line, "AUTH PLAIN") && strings.Contains(mechanisms, "PLAIN"):
				reply = "235 ok"
			case strings.HasPrefix(line, "AUTH"):
				reply = "504 no such mechanism"
			case line == "DATA" && c.PrintfLine("354 go on") == nil:
				raw, _ := io.ReadAll(c.DotReader())
				text, reply = string(raw), "250 ok"
			default:
				reply = "250 ok"
			}
		}
	}()
	e.Smarthost, e.RequireTLS = l.Addr().String(), new(false)
	if err := e.sendMessage(t.Context(), newTestMessage(alertName)); err != nil {
		t.Error(err)
	}
	_ = l.Close()
	<-done
	return lines, text
}

func newTestMessage(alertName string) *message {
	return newMessage("ops", topic{alertName: alertName}, []*alert{{labels: labels.FromStrings("pod", "web"), firedAt: time.Now()}})
}

func TestMailLogsInAsTheServerOffersAndHasBareAddressesInItsEnvelope(t *testing.T) {
	e := email{From: "Größe <mesh@example.com>", To: []string{`"Ops, all" <ops@example.com>, b@example.com`, "root"}, Username: "me", Password: "secret"}
	envelope := []string{"MAIL FROM:<mesh@example.com>", "RCPT TO:<ops@example.com>", "RCPT TO:<b@example.com>", "RCPT TO:<root>", "DATA", "QUIT"}
	for mechanisms, login := range map[string][]string{
		"LOGIN XOAUTH2": {"EHLO localhost", "AUTH LOGIN", "me", "secret"},
		"LOGIN PLAIN":   {"EHLO localhost", "AUTH PLAIN AG1lAHNlY3JldA=="},
	} {
		got, _ := converse(t, e, mechanisms, "A")
		if diff := cmp.Diff(slices.Concat(login, envelope), got); diff != "" {
			t.Errorf("%s: %s", mechanisms, diff)
		}
	}
}

func TestAMailHasAnIDAndOnlyShortLinesOfASCII(t *testing.T) {
	_, text := converse(t, email{From: "Größe <mesh@example.com>", To: []string{"ops@example.com"}}, "PLAIN", strings.Repeat("大", 200))
	m, err := mail.ReadMessage(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	if from, err := mail.ParseAddress(m.Header.Get("From")); err != nil || from.Name != "Größe" || !strings.HasSuffix(m.Header.Get("Message-ID"), "@example.com>") {
		t.Errorf("%v: %v", m.Header, err)
	}
	for line := range strings.Lines(text) {
		if len(line) > 998 || strings.ContainsFunc(line, func(r rune) bool { return r > '~' }) {
			t.Errorf("%d bytes: %.60s", len(line), line)
		}
	}
}

func TestNoPasswordGoesToAnotherMachineWithoutTLS(t *testing.T) {
	for _, mechanism := range []string{"PLAIN", "LOGIN"} {
		auth := (&email{Username: "me", Password: "secret"}).chooseAuth("mail.test", []string{mechanism})
		for _, hasTLS := range []bool{false, true} {
			if _, _, err := auth.Start(&smtp.ServerInfo{Name: "mail.test", TLS: hasTLS}); (err == nil) != hasTLS {
				t.Errorf("%s, TLS %t: got %v", mechanism, hasTLS, err)
			}
		}
	}
}
