package pressure_test

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/tests/transcript"
)

// TestANodeUnderPressure replays a node that runs short. The head has its
// thresholds. The commands are
//
//	have SIGNAL AVAILABLE CAPACITY  a new measurement
//	wait DURATION                   time passes
//	pod NAME PRIORITY USED REQUEST  a pod, of the resource that runs short
//	image NAME BYTES used|unused    an image
//	disk PERCENT                    how full the images' disk of 1000 bytes is
//
// Each measurement prints what is short, the conditions, and the pod that goes.
func TestANodeUnderPressure(t *testing.T) {
	transcript.Run(t, "testdata/*.txt", func(t *testing.T, thresholds map[string]string) transcript.Command {
		t.Helper()
		limits, err := pressure.Parse(thresholds)
		if err != nil {
			t.Fatal(err)
		}
		if len(limits) == 0 {
			limits = pressure.Defaults()
		}
		now := time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)
		var m pressure.Monitor
		seen := pressure.Images{Policy: usual}
		have := map[pressure.Signal]pressure.Sample{}
		var pods []pressure.Usage
		var all []pressure.Image
		look := func(out io.Writer) {
			short := m.Observe(limits, now, have)
			for _, s := range short {
				fmt.Fprintf(out, "%s is short: %d of at least %d\n", s.Threshold.Signal, s.Sample.Available, s.Threshold.MinAvailable(s.Sample))
			}
			fmt.Fprintln(out, "conditions", m.Conditions(now))
			if len(short) == 0 {
				return
			}
			if u := pressure.PodToEvict(short[0].Threshold.Signal.Resource(), pods); u != nil {
				fmt.Fprintf(out, "evict %s: %s\n", u.Pod.Name, pressure.EvictionMessage(short[0], u))
				pods = slices.DeleteFunc(pods, func(p pressure.Usage) bool { return p.Pod == u.Pod })
			}
		}
		return func(out io.Writer, line string) error {
			f := strings.Fields(line)
			number := func(i int) int64 {
				q := resource.MustParse(f[i])
				return q.Value()
			}
			switch f[0] {
			case "have":
				have[pressure.Signal(f[1])] = pressure.Sample{Available: number(2), Capacity: number(3)}
				look(out)
			case "wait":
				d, err := time.ParseDuration(f[1])
				if err != nil {
					return err
				}
				now = now.Add(d)
				look(out)
			case "pod":
				priority := int32(number(2))
				pods = append(pods, pressure.Usage{
					Pod:  &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: f[1]}, Spec: corev1.PodSpec{Priority: &priority, Containers: []corev1.Container{{Name: "c"}}}},
					Used: number(3), Requested: number(4), Containers: map[string]int64{"c": number(3)},
				})
			case "image":
				all = slices.DeleteFunc(all, func(i pressure.Image) bool { return i.ID == f[1] })
				all = append(all, pressure.Image{ID: f[1], Bytes: number(2), InUse: f[3] == "used"})
				seen.Record(all, now)
			case "disk":
				percent, err := strconv.ParseInt(f[1], 10, 64)
				if err != nil {
					return err
				}
				need := usual.BytesToFree(pressure.Sample{Available: 1000 - 10*percent, Capacity: 1000})
				fmt.Fprintf(out, "%d bytes to free, in this order:", need)
				for _, i := range seen.Unused(all, now) {
					fmt.Fprintf(out, " %s", i.ID)
				}
				fmt.Fprintln(out)
			default:
				return fmt.Errorf("unknown command %s", f[0])
			}
			return nil
		}
	})
}
