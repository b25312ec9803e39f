// Package timeflag reads durations and times as people type them into flags: 7d, or 2026-12-24.
//
// Its invariant: what time.ParseDuration or RFC 3339 takes keeps its meaning, and a flag is shown
// and saved in the form that these take.
package timeflag

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

// Day is the length of the unit d.
const Day = 24 * time.Hour

// ParseDuration reads what time.ParseDuration does, and days before it, as 7d or 1d12h.
func ParseDuration(text string) (time.Duration, error) {
	days, rest, hasDays := strings.Cut(text, "d")
	if !hasDays {
		days, rest = "0", text
	} else if rest == "" {
		rest = "0"
	}
	n, badDays := strconv.ParseUint(days, 10, 16)
	d, badRest := time.ParseDuration(rest)
	if sum := time.Duration(n)*Day + d; badDays == nil && badRest == nil && sum >= d { // else it has overflowed
		return sum, nil
	}
	return 0, fmt.Errorf("%q is not a duration: want 7d, 12h or 1d12h", text)
}

// ParseTime reads a time in RFC 3339, a date, a date with a time of day, or a time of now's day.
// Without a zone it is in that of now. Orders such as 01/02/2026 are refused: they have two meanings.
func ParseTime(text string, now time.Time) (time.Time, error) {
	plain := strings.Replace(strings.TrimSpace(text), " ", "T", 1)
	for _, whole := range []string{plain, plain + "T00:00", now.Format(time.DateOnly) + "T" + plain} {
		for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04"} {
			if at, err := time.ParseInLocation(layout, whole, now.Location()); err == nil {
				return at, nil
			}
		}
	}
	return time.Time{}, fmt.Errorf(`%q is not a time: want 2026-12-24, "2026-12-24 18:00", 18:00 or 2026-12-24T18:00:00Z`, text)
}

// rewritten is a flag whose text is brought into the form that its value takes.
type rewritten struct {
	pflag.Value
	rewrite func(string) (string, error)
}

// Set implements pflag.Value.
func (r rewritten) Set(text string) error {
	text, err := r.rewrite(text)
	if err != nil {
		return err
	}
	return r.Value.Set(text)
}

// AllowDays has all durations among the flags take what [ParseDuration] does.
func AllowDays(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() != "duration" {
			return
		}
		f.Value = rewritten{f.Value, func(text string) (string, error) {
			d, err := ParseDuration(text)
			return d.String(), err
		}}
	})
}

// AllowDates has a flag whose text is a time in RFC 3339, or empty, take what [ParseTime] does.
func AllowDates(f *pflag.Flag) {
	f.Value = rewritten{f.Value, func(text string) (string, error) {
		if text == "" {
			return "", nil
		}
		at, err := ParseTime(text, time.Now())
		return at.Format(time.RFC3339Nano), err
	}}
}
