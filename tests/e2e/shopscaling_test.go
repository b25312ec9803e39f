package e2e_test

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"
)

// loadShop has curl on a machine outside ask the shop with args, again and again, until ctx ends.
func loadShop(ctx context.Context, args ...string) {
	for ctx.Err() == nil {
		_ = exec.CommandContext(ctx, "nsenter", append([]string{
			"--net=" + fabric(), "curl", "--silent", "--insecure", "--noproxy", "*", "--resolve", "shop.example:443:" + shopAddress,
		}, args...)...).Run()
	}
}

func TestTheShopGrowsWithItsLoadAndItsLogsOutliveThePods(t *testing.T) {
	skipUnlessNightly(t)
	openShop(t)
	kubectl(t, "apply", "-f", "../../examples/shop/autoscaling")
	listPods := func() []string {
		return strings.Fields(kubectl(t, "-n", "shop", "get", "pods", "-l", "tier=web", "-o", "jsonpath={.items[*].metadata.name}"))
	}
	waitForReplicas := func(want string, pods int) {
		eventually(t, "the shop has "+want+" replicas", 4*time.Minute, func() error {
			got := kubectl(t, "-n", "shop", "get", "deployments", "-o", "jsonpath={.items[*].status.readyReplicas}")
			if got != want || len(listPods()) != pods {
				return fmt.Errorf("it has %s:\n%s", got, kubectl(t, "-n", "shop", "describe", "hpa"))
			}
			return nil
		})
	}
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	began := time.Now()
	clients.Go(func() { loadShop(ctx, "--rate", "200/s", "https://shop.example/item/[1-100000]") })
	for range 10 { // slow ones: their requests stay under way
		clients.Go(func() {
			loadShop(ctx, "--request", "GET", "--data", strings.Repeat("x", 100_000), "--limit-rate", "1k", "--header", "Expect:", "https://shop.example/reservation/7")
		})
	}
	waitForReplicas("4 4", 8)
	t.Logf("after %v:\n%s", time.Since(began), kubectl(t, "-n", "shop", "get", "hpa"))
	pods := listPods()
	stop()
	waitForReplicas("2 2", 4)
	for _, pod := range pods {
		if out := skein(t, "logs", "-n", "shop", pod, "--search", "listening"); !strings.Contains(out, "name="+pod) {
			t.Errorf("the first line of %s is not found: %q", pod, out)
		}
	}
}
