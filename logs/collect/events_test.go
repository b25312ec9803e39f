package collect_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"skein.dev/skein/logs/collect"
	"skein.dev/skein/logs/record"
)

func TestAFloodOfEventsIsCutAndDropsNoneOfAnotherNamespace(t *testing.T) {
	const flood = 300 // of 32 KiB: more than a burst
	synctest.Test(t, func(t *testing.T) {
		n, client, events := newNode(t), fake.NewClientset(), watch.NewFake()
		n.crash() // time stands still while the collector of containers waits for the kernel
		client.PrependWatchReactor("events", clienttesting.DefaultWatchReactor(events, nil))
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { collect.RecordEvents(ctx, n.cfg, client, n.store) })
		defer running.Wait()
		defer cancel()
		send := func(version int, namespace, message string) {
			claimed := metav1.NewTime(time.Now().Add(-time.Duration(version%2) * time.Hour)) // its own time earns it nothing
			events.Add(&corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, ResourceVersion: strconv.Itoa(version)}, LastTimestamp: claimed, Message: message})
		}
		for i := range flood {
			send(1+i, "loud", strings.Repeat("a", 32<<10))
		}
		send(flood+1, "shop", "quiet")
		time.Sleep(5 * time.Second)
		kept, dropped := map[string]int{}, 0
		for _, l := range n.listLines() {
			if l.Stream.Output != record.NoteOutput {
				kept[l.Stream.Namespace]++
			} else if _, err := fmt.Sscanf(string(l.Text), "%d lines dropped", &dropped); err != nil {
				t.Error(err)
			}
		}
		if dropped == 0 || kept["loud"]+dropped != flood || kept["shop"] != 1 {
			t.Errorf("kept %v, dropped %d", kept, dropped)
		}
	})
}
