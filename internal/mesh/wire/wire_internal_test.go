package wire

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
)

func TestServeWaitsForItsHandlersAndClosesTheListener(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	log, handled := slog.New(slog.DiscardHandler), false
	err = Serve(ctx, l, log, func(c net.Conn) {
		cancel()
		handled = c.Close() == nil
	})
	if err != nil || !handled {
		t.Errorf("got %v, handled: %t", err, handled)
	}
	if err := Serve(t.Context(), l, log, nil); !errors.Is(err, net.ErrClosed) {
		t.Errorf("on a closed listener: got %v", err)
	}
}

func TestReadLineLeavesWhatFollows(t *testing.T) {
	var stream bytes.Buffer
	if err := Write(&stream, "a greeting of some length"); err != nil {
		t.Fatal(err)
	}
	stream.WriteString("rest")
	var got string
	if err := ReadLine(&stream, 100, &got); err != nil || got != "a greeting of some length" || stream.String() != "rest" {
		t.Errorf("got %q, %v; %q is left", got, err, &stream)
	}
}

func TestReadsAreBounded(t *testing.T) {
	for name, read := range map[string]func(io.Reader, int64, any) error{"Read": Read, "ReadLine": ReadLine} {
		if err := read(strings.NewReader("\"too long\"\n"), 5, new(string)); err == nil {
			t.Errorf("%s takes more than its limit", name)
		}
	}
}
