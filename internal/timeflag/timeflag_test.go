package timeflag_test

import (
	"testing"
	"time"

	"github.com/spf13/pflag"

	"skein.dev/skein/internal/timeflag"
)

func TestFlagsTakeDaysAndKeepTheirForm(t *testing.T) {
	for text, want := range map[string]string{
		"7d": "168h0m0s", "1d12h": "36h0m0s", "0d": "0s", "90m": "1h30m0s", "0": "0s", "-1h": "-1h0m0s",
		"": "", "d": "", "daily": "", "1h30": "", "1d2": "", "-1d": "", "65535d2562047h": "",
	} {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		flags.Duration("for", time.Second, "")
		timeflag.AllowDays(flags)
		err := flags.Set("for", text)
		if got := flags.Lookup("for").Value.String(); (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("%q: got %s, %v; want %q", text, got, err, want)
		}
	}
}

func TestTimesWithoutAZoneAreLocal(t *testing.T) {
	now := time.Date(2026, 12, 24, 0, 30, 0, 0, time.FixedZone("", 2*60*60))
	for text, want := range map[string]string{
		"2026-12-01":                "2026-12-01T00:00:00+02:00",
		"2026-12-01 10:00":          "2026-12-01T10:00:00+02:00",
		"2026-12-01T10:00:07":       "2026-12-01T10:00:07+02:00",
		"2026-12-01 10:00:07-05:00": "2026-12-01T10:00:07-05:00",
		"2026-12-01T10:00:07.25Z":   "2026-12-01T10:00:07.25Z",
		"0:15":                      "2026-12-24T00:15:00+02:00",
		"01/02/2026":                "",
		"2026-02-30":                "",
		"":                          "",
	} {
		at, err := timeflag.ParseTime(text, now)
		if got := at.Format(time.RFC3339Nano); (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("%q: got %s, %v; want %q", text, got, err, want)
		}
	}
}
