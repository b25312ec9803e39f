package dnsaddon_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/miekg/dns"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	k8stesting "k8s.io/client-go/testing"

	"skein.dev/skein/dnsaddon"
)

// BenchmarkTenThousandNamesChange gives 10,000 Services another address at once, while a client asks
// for one after the other. It fails if a question goes without an address, and reports the waits.
func BenchmarkTenThousandNamesChange(b *testing.B) {
	const names = 10_000
	addressOf := func(round, i int) string { return fmt.Sprintf("10.%d.%d.%d", 100+round%100, i/250, i%250+1) }
	list := func(round int) (out []runtime.Object) {
		for i := range names {
			out = append(out, service("default", fmt.Sprint("svc-", i), clusterIP(addressOf(round, i))))
		}
		return out
	}
	changes := watch.NewFakeWithChanSize(names, false)
	s := prepare(list(0)...)
	s.client.PrependWatchReactor("services", k8stesting.DefaultWatchReactor(changes, nil))
	s.run(b, true, dnsaddon.Config{})
	var waits []time.Duration
	resolve := func(i int) string {
		began := time.Now()
		m := s.ask(b, fmt.Sprintf("svc-%d.default.svc.cluster.local.", i), dns.TypeA)
		if waits = append(waits, time.Since(began)); len(m.Answer) != 1 {
			b.Fatalf("svc-%d: %s", i, brief(m))
		}
		return m.Answer[0].(*dns.A).A.String()
	}
	for round := 1; b.Loop(); round++ {
		for _, svc := range list(round) {
			changes.Modify(svc)
		}
		for i := 0; i < names; { // every hundredth, until it has changed
			if resolve(i+99) == addressOf(round, i+99) {
				i += 100
			}
		}
	}
	slices.Sort(waits)
	b.ReportMetric(float64(waits[len(waits)*99/100].Microseconds()), "p99-µs/answer")
	b.ReportMetric(float64(waits[len(waits)-1].Microseconds()), "max-µs/answer")
}
