package collect

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/logs/record"
)

func TestAFloodIsCutAndSaysHowMuch(t *testing.T) {
	const seconds, perSecond = 20, 1000
	m, stream, text := limiter{used: burstBytes, lastTime: 1}, &record.Stream{}, make([]byte, 1000)
	var lines record.Batch
	for i := range int64(seconds * perSecond) {
		m.addLine(&lines, record.Line{Stream: stream, Time: i * 1e9 / perSecond, Text: text})
	}
	m.noteDropped(&lines)
	kept, dropped, notes := 0, 0, 0
	for l := range lines.Lines() {
		var n int
		if _, err := fmt.Sscanf(string(l.Text[:20]), "%d lines dropped", &n); err == nil && l.Stream.Output == record.NoteOutput {
			dropped, notes = dropped+n, notes+1
		} else {
			kept++
		}
	}
	if rate := kept * (len(text) + lineCost) / seconds; kept+dropped != seconds*perSecond || notes > seconds || rate > bytesPerSecond || rate < bytesPerSecond*9/10 {
		t.Errorf("kept %d lines, and %d notes tell of %d", kept, notes, dropped)
	}
}

func TestAFloodOfAuditLinesDropsNoneOfAnotherUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := NewAudit("p1")
		flood := append([]byte(`{"user":{"username":"loud"}}`), make([]byte, 32<<10)...)
		for range burstBytes/len(flood) + 1 {
			_, _ = a.Write(flood)
			a.waiting = record.Batch{}
		}
		_, _ = a.Write(flood)
		_, _ = a.Write([]byte(`{"user":{"username":"quiet"}}`))
		if a.waiting.Len() != 1 || a.waiting.Size() > len(flood) {
			t.Errorf("got %d lines of %d bytes", a.waiting.Len(), a.waiting.Size())
		}
	})
}

func TestAClockThatJumpsBackDoesNotSilenceAContainer(t *testing.T) {
	m := limiter{used: burstBytes, lastTime: int64(time.Hour)}
	var lines record.Batch
	for second := range int64(3) {
		m.addLine(&lines, record.Line{Stream: &record.Stream{}, Time: second * 1e9})
	}
	if lines.Len() != 3 { // a note and two lines
		t.Errorf("got %d lines", lines.Len())
	}
}

func TestAnEventCannotClaimToBeOfTheFutureOrBreakItsStream(t *testing.T) {
	now := time.Unix(1e9, 0)
	l := describeEvent(&corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", CreationTimestamp: metav1.NewTime(now)}, LastTimestamp: metav1.NewTime(now.Add(time.Hour)),
		InvolvedObject: corev1.ObjectReference{Kind: "Pod", Name: "a b"}, Type: "Warning", Reason: "BackOff", Message: "again", Count: 3,
	}, now)
	if _, err := record.ParseStream(l.Stream.String()); err != nil || l.Time != now.UnixNano() || string(l.Text) != "Warning BackOff Pod/a b: again (x3)" {
		t.Errorf("got %q at %d, %v", l.Text, l.Time, err)
	}
}
