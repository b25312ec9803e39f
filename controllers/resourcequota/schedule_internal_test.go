package resourcequota

import (
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/controllers/run"
)

// What has come lets figures rise, at most once a moment; only what has gone,
// or time, lets them fall.
func TestFiguresFallOnlyWhenSomethingMayHaveGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := run.Key{Namespace: "app", Name: "q"}
		d := countSchedule{keys: map[run.Key]countTimes{}}
		step := func(rule string, want countMode, wantWait time.Duration) {
			t.Helper()
			if got, wait := d.beginCount(key, time.Now(), DefaultFullCountInterval); got != want || wait != wantWait {
				t.Errorf("%s: got %d after %v, want %d after %v", rule, got, wait, want, wantWait)
			}
		}
		step("first", countAll, 0)
		step("something came at once", countLater, minCountInterval)
		time.Sleep(minCountInterval / 4)
		step("and again", countLater, minCountInterval*3/4)
		time.Sleep(minCountInterval)
		step("something came later", countRaising, 0)
		step("another in the same moment", countLater, minCountInterval)
		d.requireFullCount([]run.Key{key})
		step("something went", countAll, 0)
		time.Sleep(minCountInterval)
		step("after it something came", countRaising, 0)
		time.Sleep(DefaultFullCountInterval - minCountInterval)
		step("long ago", countAll, 0)
		d.resetCounts()
		step("another peer has led", countAll, 0)
	})
}
