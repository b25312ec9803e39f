package cli

import (
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"skein.dev/skein/internal/timeflag"
)

const day = timeflag.Day

// lifetime is a duration flag that also takes days, as 7d or 1d12h.
type lifetime time.Duration

var _ pflag.Value = new(lifetime)

func (l *lifetime) String() string {
	d := time.Duration(*l)
	if d >= day && d%day == 0 {
		return fmt.Sprintf("%dd", d/day)
	}
	return d.String()
}

// Type implements pflag.Value.
func (l *lifetime) Type() string { return "duration" }

// Set implements pflag.Value.
func (l *lifetime) Set(text string) error {
	d, err := timeflag.ParseDuration(text)
	if err == nil {
		*l = lifetime(d)
	}
	return err
}
