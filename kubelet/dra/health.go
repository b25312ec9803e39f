package dra

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	healthv1 "k8s.io/kubelet/pkg/apis/dra-health/v1"
	healthv1alpha1 "k8s.io/kubelet/pkg/apis/dra-health/v1alpha1"

	"skein.dev/skein/api/sleep"
)

// A report on a device's health holds for healthTimeout unless the driver names another time,
// and never for more than healthTimeoutMax (KEP-4680).
const (
	healthTimeout    = 30 * time.Second
	healthTimeoutMax = 365 * 24 * time.Hour
)

// healthRetry is the pause before a stream of reports that has ended is opened again.
const healthRetry = 5 * time.Second

// healthReport is what a driver has last said about a device.
type healthReport struct {
	health  corev1.ResourceHealthStatus
	message string
	expiry  *time.Timer
}

// watchHealth follows an instance's reports on its devices until ctx ends, if it is among the
// services.
func (d *Drivers) watchHealth(ctx context.Context, in *instance, services []string) {
	var client healthv1.DRAResourceHealthClient
	switch {
	case slices.Contains(services, healthv1.DRAResourceHealthService):
		client = healthv1.NewDRAResourceHealthClient(in.conn)
	case slices.Contains(services, healthv1alpha1.DRAResourceHealthService):
		client = healthv1.V1Alpha1ClientWrapper{Client: healthv1alpha1.NewDRAResourceHealthClient(in.conn)}
	default:
		return
	}
	for {
		stream, err := client.NodeWatchResources(ctx, &healthv1.NodeWatchResourcesRequest{})
		for err == nil {
			var resp *healthv1.NodeWatchResourcesResponse
			if resp, err = stream.Recv(); d.recordHealth(in, resp.GetDevices()) {
				d.cfg.HealthChanged()
			}
		}
		d.forgetHealth(in, func(*healthReport) bool { return true })
		if status.Code(err) == codes.Unimplemented || sleep.For(ctx, healthRetry) != nil {
			return
		}
	}
}

// recordHealth keeps reports until they expire, and reports whether any of them is news.
func (d *Drivers) recordHealth(in *instance, reports []*healthv1.DeviceHealth) (changed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, said := range reports {
		id := DeviceID{in.driver, said.GetDevice().GetPoolName(), said.GetDevice().GetDeviceName()}
		r := &healthReport{health: convertHealth(said.GetHealth()), message: shortenMessage(said.GetMessage())}
		timeout := healthTimeout
		if seconds := said.GetHealthCheckTimeoutSeconds(); seconds > 0 {
			timeout = time.Duration(min(seconds, int64(healthTimeoutMax/time.Second))) * time.Second
		}
		r.expiry = time.AfterFunc(timeout, func() { d.forgetHealth(in, func(o *healthReport) bool { return o == r }) })
		old := in.health[id]
		if old != nil {
			old.expiry.Stop()
		}
		changed = changed || old == nil || old.health != r.health || old.message != r.message
		in.health[id] = r
	}
	return changed
}

// forgetHealth drops those reports of an instance that match.
func (d *Drivers) forgetHealth(in *instance, match func(*healthReport) bool) {
	d.mu.Lock()
	changed := false
	for id, r := range in.health {
		if match(r) {
			r.expiry.Stop()
			delete(in.health, id)
			changed = true
		}
	}
	d.mu.Unlock()
	if changed {
		d.cfg.HealthChanged()
	}
}

func convertHealth(h healthv1.HealthStatus) corev1.ResourceHealthStatus {
	switch h {
	case healthv1.HealthStatus_HEALTHY:
		return corev1.ResourceHealthStatusHealthy
	case healthv1.HealthStatus_UNHEALTHY:
		return corev1.ResourceHealthStatusUnhealthy
	default:
		return corev1.ResourceHealthStatusUnknown
	}
}

// shortenMessage cuts a message to the length that the API accepts.
func shortenMessage(s string) string {
	const most, more = corev1.ResourceHealthMessageMaxLength, "..."
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most-len(more)], "") + more
}

// DescribeHealth returns the health of a container's devices, for its status.
func (d *Drivers) DescribeHealth(pod *corev1.Pod, c *corev1.Container) []corev1.ResourceStatus {
	var out []corev1.ResourceStatus
	for _, u := range d.ListUses(pod, c) {
		st := corev1.ResourceStatus{Name: u.statusName}
		for _, device := range u.Devices {
			h := d.describeDevice(device)
			if !slices.ContainsFunc(st.Resources, func(o corev1.ResourceHealth) bool { return o.ResourceID == h.ResourceID }) {
				st.Resources = append(st.Resources, h)
			}
		}
		if len(st.Resources) > 0 {
			out = append(out, st)
		}
	}
	return out
}

// describeDevice returns a device's health by the newest instance that reports on it. As
// upstream, it goes by its first CDI name if it has one.
func (d *Drivers) describeDevice(device Device) corev1.ResourceHealth {
	out := corev1.ResourceHealth{ResourceID: corev1.ResourceID(device.String()), Health: corev1.ResourceHealthStatusUnknown}
	if len(device.CDI) > 0 {
		out.ResourceID = corev1.ResourceID(device.CDI[0])
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, in := range slices.Backward(d.instances) {
		if r := in.health[device.DeviceID]; r != nil {
			if out.Health = r.health; r.message != "" {
				out.Message = &r.message
			}
			break
		}
	}
	return out
}
