package plugins

import (
	"context"
	"errors"
	"sync"
	"time"

	"k8s.io/client-go/discovery"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/openapi"
)

// discoveryTracker is a client that knows when it was first told what the API
// serves. The plugin of mutating policies asks for that once it has been made,
// and until it is answered it refuses every request that a policy is about, or
// lets it pass unchanged where the policy says so. Upstream makes the plugin
// long before the first policy comes; here the first policy makes it.
type discoveryTracker struct {
	kubernetes.Interface
	once      sync.Once
	described chan struct{} // closed after the first reply
}

func newDiscoveryTracker(c kubernetes.Interface) *discoveryTracker {
	return &discoveryTracker{Interface: c, described: make(chan struct{})}
}

// descriptionTimeout is long beside the time that the description takes to make.
const descriptionTimeout = 20 * time.Second

// waitForDescription blocks until the API has been described to the plugin.
func (d *discoveryTracker) waitForDescription(ctx context.Context) error {
	limit := time.NewTimer(descriptionTimeout)
	defer limit.Stop()
	select {
	case <-d.described:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-limit.C:
		return errors.New("timed out waiting for the API's OpenAPI schema")
	}
}

// Discovery implements [kubernetes.Interface].
func (d *discoveryTracker) Discovery() discovery.DiscoveryInterfaces {
	return trackedDiscovery{d.Interface.Discovery(), d}
}

type trackedDiscovery struct {
	discovery.DiscoveryInterfaces
	tracker *discoveryTracker
}

// OpenAPIV3 implements [discovery.OpenAPIV3SchemaInterface].
func (d trackedDiscovery) OpenAPIV3() openapi.Client {
	return trackedOpenAPI{d.DiscoveryInterfaces.OpenAPIV3(), d.tracker}
}

type trackedOpenAPI struct {
	openapi.Client
	tracker *discoveryTracker
}

// Paths implements [openapi.Client].
func (d trackedOpenAPI) Paths() (map[string]openapi.GroupVersion, error) {
	paths, err := d.Client.Paths()
	if err == nil {
		d.tracker.once.Do(func() { close(d.tracker.described) })
	}
	return paths, err
}
