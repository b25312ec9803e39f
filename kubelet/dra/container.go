package dra

import (
	"context"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
)

// Use is a claim, or one of its requests, that a container names.
type Use struct {
	// Claim is the name of the ResourceClaim.
	Claim string
	// Devices are empty while the claim is not prepared.
	Devices []Device

	request    string // "" for all
	statusName corev1.ResourceName
	answered   bool
}

// listUses returns what a container names, without devices: its claims, and the requests that
// stand for its extended resources (KEP-5004).
func listUses(pod *corev1.Pod, c *corev1.Container) []Use {
	var out []Use
	add := func(name, claim, request string) {
		out = append(out, Use{Claim: claim, request: request, statusName: corev1.ResourceName("claim:" + path.Join(name, request))})
	}
	for _, wanted := range c.Resources.Claims {
		i := slices.IndexFunc(pod.Spec.ResourceClaims, func(p corev1.PodResourceClaim) bool { return p.Name == wanted.Name })
		if i < 0 {
			continue // the API refuses such a pod
		}
		switch name, _, err := resourceclaim.Name(pod, &pod.Spec.ResourceClaims[i]); {
		case err != nil:
			add(wanted.Name, "", wanted.Request) // not made yet, so no record has it
		case name != nil:
			add(wanted.Name, *name, wanted.Request)
		}
	}
	if s := pod.Status.ExtendedResourceClaimStatus; s != nil {
		for _, m := range s.RequestMappings {
			if amount := c.Resources.Requests[corev1.ResourceName(m.ResourceName)]; m.ContainerName == c.Name && !amount.IsZero() {
				add(s.ResourceClaimName, s.ResourceClaimName, m.RequestName)
			}
		}
	}
	return out
}

// ListUses returns the claims that a container names, with the devices that are on record for it.
func (d *Drivers) ListUses(pod *corev1.Pod, c *corev1.Container) []Use {
	uses := listUses(pod, c)
	for _, record := range d.state.Get().listClaims(pod.UID) {
		for i := range uses {
			if u := &uses[i]; u.Claim == record.Name {
				u.answered, u.Devices = record.Answered, selectDevices(record.Devices, u.request)
			}
		}
	}
	return uses
}

// selectDevices returns the devices that are for a request; all of them for "".
func selectDevices(all []Device, request string) []Device {
	return slices.DeleteFunc(slices.Clone(all), func(device Device) bool {
		return request != "" && len(device.Requests) > 0 && !slices.ContainsFunc(device.Requests, func(name string) bool {
			return name == request || resourceclaim.BaseRequestRef(name) == request
		})
	})
}

// ListCDIDevices returns the CDI devices of a container that is about to start. They are taken
// from the record, so a container restarts while its driver is away; only if the record has
// been lost, the pod is prepared once more.
func (d *Drivers) ListCDIDevices(ctx context.Context, pod *corev1.Pod, c *corev1.Container) ([]string, error) {
	uses := d.ListUses(pod, c)
	if slices.ContainsFunc(uses, func(u Use) bool { return !u.answered }) {
		if err := d.Prepare(ctx, pod); err != nil {
			return nil, err
		}
		uses = d.ListUses(pod, c)
	}
	var out []string
	for _, u := range uses {
		for _, device := range u.Devices {
			out = append(out, device.CDI...)
		}
	}
	return out, nil
}
