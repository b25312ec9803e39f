package addresspool_test

import (
	"testing"

	"skein.dev/skein/api/addresspool"
)

func TestParseRange(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"192.0.2.64/28":           "192.0.2.64-192.0.2.79",
		"192.0.2.10-192.0.2.20":   "192.0.2.10-192.0.2.20",
		"192.0.2.7":               "192.0.2.7-192.0.2.7",
		"2001:db8::/126":          "2001:db8::-2001:db8::3",
		"192.0.2.65/28":           "must be 192.0.2.64/28, without bits after the prefix",
		"192.0.2.20-192.0.2.10":   "must be two addresses of one family, the lower one first, like 192.0.2.10-192.0.2.20",
		"192.0.2.20-2001:db8::10": "must be two addresses of one family, the lower one first, like 192.0.2.10-192.0.2.20",
		"fe80::1%eth0":            "must be a prefix like 192.0.2.64/28, a range like 192.0.2.10-192.0.2.20, or an address",
		"web":                     "must be a prefix like 192.0.2.64/28, a range like 192.0.2.10-192.0.2.20, or an address",
	} {
		r, err := addresspool.ParseRange(text)
		got := r.String()
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
