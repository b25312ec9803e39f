package daemon

import (
	"testing"
	"time"

	"skein.dev/skein/localdisk"
)

func TestTheNodeWarnsAsThinVolumesFillItsDisk(t *testing.T) {
	const gib = 1 << 30
	for rule, c := range map[string]struct {
		room, wanted int64
		want         string
	}{
		"there are none":                {0, 0, "False VolumesHaveRoom"},
		"all of them fit":               {2 * gib, gib, "False VolumesHaveRoom"},
		"a tenth of the disk is left":   {10 * gib, 500 * gib, "False VolumesHaveRoom"},
		"less than a tenth is left":     {9 * gib, 500 * gib, "True VolumesNearlyFull"},
		"as good as nothing is left":    {gib / 10, 500 * gib, "True VolumesFull"},
		"nothing is left for small one": {0, gib / 100, "True VolumesFull"},
	} {
		got := describeThinSpace(localdisk.ThinSpace{Capacity: 100 * gib, Room: c.room, Wanted: c.wanted}, "/volumes", time.Now())
		if string(got.Status)+" "+got.Reason != c.want {
			t.Errorf("%s: got %s %s, want %s", rule, got.Status, got.Reason, c.want)
		}
	}
}
