package nbd_test

import (
	"bytes"
	"testing"

	"skein.dev/skein/internal/volume/nbd"
)

func TestOnlyRequestsThatWereOfferedAreRead(t *testing.T) {
	const trim = 4
	for _, row := range []struct {
		request nbd.Request
		want    bool
	}{
		{nbd.Request{Flags: 1, Command: nbd.Write, Cookie: 2, Offset: 3 << 40, Length: nbd.MaxLength}, true},
		{nbd.Request{Command: nbd.WriteZeroes, Length: 2 * nbd.MaxLength}, true},
		{nbd.Request{Command: nbd.Read, Length: nbd.MaxLength + 1}, false},
		{nbd.Request{Command: trim}, false},
	} {
		got, err := nbd.ReadRequest(bytes.NewReader(row.request.Append(nil)))
		if (err == nil) != row.want || row.want && got != row.request {
			t.Errorf("%+v: got %+v, %v", row.request, got, err)
		}
	}
	if _, err := nbd.ReadRequest(bytes.NewReader(make([]byte, 28))); err == nil {
		t.Error("a request without the magic number was read")
	}
}
