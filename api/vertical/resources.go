package vertical

import (
	"math"
	"math/bits"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"
)

// MaxAmount is the most millicores or bytes that are recommended; it is upstream's.
const MaxAmount = 1e14

// Amount returns millicores of CPU or bytes of memory; 0 if the list has none.
func Amount(list corev1.ResourceList, r corev1.ResourceName) int64 {
	q, scale := list[r], resource.Scale(0)
	if r == corev1.ResourceCPU {
		scale = resource.Milli
	}
	switch {
	case q.Sign() <= 0:
		return 0
	case q.AsApproximateFloat64() > MaxAmount*math.Pow10(int(scale)): // Cmp would write out 1e999999999
		return MaxAmount
	}
	return q.ScaledValue(scale)
}

// Quantity is the reverse of [Amount].
func Quantity(r corev1.ResourceName, amount int64) resource.Quantity {
	if r == corev1.ResourceCPU {
		return *resource.NewMilliQuantity(amount, resource.DecimalSI)
	}
	return *resource.NewQuantity(amount, resource.BinarySI)
}

// RecommendationFor returns the recommendation for a container; its lists are empty if there is none.
func RecommendationFor(v *Autoscaler, container string) (none vpav1.RecommendedContainerResources) {
	if v.Status.Recommendation != nil {
		for _, r := range v.Status.Recommendation.ContainerRecommendations {
			if r.ContainerName == container {
				return r
			}
		}
	}
	return none
}

// Apply returns the pod's containers with the resources that the autoscaler's recommendation
// gives them, within its policies and the namespace's LimitRanges. Where these two
// contradict each other the LimitRange holds, without which the pod would be refused. Limits keep
// their ratio to requests. A pod that has resources of its own (KEP-2837) stays as it is.
func Apply(v *Autoscaler, pod *corev1.Pod, ranges []*corev1.LimitRange) []corev1.Container {
	out := slices.Clone(pod.Spec.Containers)
	if pod.Spec.Resources != nil {
		return out
	}
	for i := range out {
		out[i].Resources = *out[i].Resources.DeepCopy()
	}
	for _, r := range scaledResources() {
		var sized []*sizing
		var fixed sizing // the sums of what is not changed
		least, most := findBounds(ranges, corev1.LimitTypeContainer, r)
		for i := range out {
			s := newSizing(v, &out[i], r)
			if s.request == 0 {
				fixed.had, fixed.hadLimit = fixed.had+s.had, fixed.hadLimit+s.hadLimit
				continue
			}
			s.keepWithin(least, most)
			sized = append(sized, s)
		}
		for _, c := range pod.Spec.InitContainers {
			if c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
				fixed.had, fixed.hadLimit = fixed.had+Amount(c.Resources.Requests, r), fixed.hadLimit+Amount(c.Resources.Limits, r)
			}
		}
		least, most = findBounds(ranges, corev1.LimitTypePod, r)
		fitPod(sized, fixed, least, most)
		for _, s := range sized {
			s.writeResource(r)
		}
	}
	return out
}

// sizing is one resource of one container.
type sizing struct {
	resources     *corev1.ResourceRequirements
	had, hadLimit int64 // 0: none
	request       int64 // 0: it is not changed
	keepsLimit    bool
}

func newSizing(v *Autoscaler, c *corev1.Container, r corev1.ResourceName) *sizing {
	policy := PolicyOf(v, c.Name)
	s := &sizing{
		resources: &c.Resources, had: Amount(c.Resources.Requests, r), hadLimit: Amount(c.Resources.Limits, r),
		keepsLimit: policy.ControlledValues != nil && *policy.ControlledValues == vpav1.ContainerControlledValuesRequestsOnly,
	}
	if target := Amount(RecommendationFor(v, c.Name).Target, r); target > 0 && slices.Contains(policy.Resources(), r) {
		s.request = policy.Clamp(r, target)
	}
	return s
}

// computeLimit returns the limit that goes with the request, 0 for none.
func (s *sizing) computeLimit() int64 {
	switch {
	case s.keepsLimit || s.hadLimit == 0:
		return s.hadLimit
	case s.had == 0:
		return s.request
	default:
		return scaleAmount(s.hadLimit, s.request, s.had)
	}
}

// keepWithin changes the request so that it is not below least, and neither it nor
// the limit above most. 0 is no bound.
func (s *sizing) keepWithin(least, most int64) {
	if s.keepsLimit && s.hadLimit > 0 {
		most = s.hadLimit
	} else if most > 0 && s.hadLimit > 0 && s.had > 0 {
		most = max(scaleAmount(most, s.had, s.hadLimit), 1)
	}
	s.request = clampAmount(s.request, least, most)
}

// fitPod changes all requests in proportion, so that the pod's requests are not below least
// and its limits not above most.
func fitPod(sized []*sizing, fixed sizing, least, most int64) {
	var requests, limits int64
	for _, s := range sized {
		requests += s.request
		if s.keepsLimit {
			fixed.hadLimit += s.hadLimit
		} else {
			limits += s.computeLimit()
		}
	}
	for _, s := range sized {
		switch {
		case fixed.had+requests < least:
			s.request = scaleAmount(s.request, least-fixed.had, requests) + 1 // rounded up
			s.keepWithin(0, 0)
		case most > fixed.hadLimit && fixed.hadLimit+limits > most && !s.keepsLimit && s.hadLimit > 0:
			s.keepWithin(0, max(scaleAmount(s.computeLimit(), most-fixed.hadLimit, limits), 1))
		}
	}
}

func (s *sizing) writeResource(r corev1.ResourceName) {
	if s.request == s.had {
		return
	}
	if s.resources.Requests == nil {
		s.resources.Requests = corev1.ResourceList{}
	}
	s.resources.Requests[r] = Quantity(r, s.request)
	if limit := s.computeLimit(); limit != s.hadLimit {
		s.resources.Limits[r] = Quantity(r, limit)
	}
}

// findBounds returns the narrowest bounds of all ranges; 0 is none.
func findBounds(ranges []*corev1.LimitRange, of corev1.LimitType, r corev1.ResourceName) (least, most int64) {
	for _, l := range ranges {
		for _, item := range l.Spec.Limits {
			if item.Type != of {
				continue
			}
			least = max(least, Amount(item.Min, r))
			if m := Amount(item.Max, r); m > 0 {
				most = clampAmount(m, 0, most)
			}
		}
	}
	return least, most
}

// clampAmount keeps n within bounds, of which 0 is none.
func clampAmount(n, least, most int64) int64 {
	if most == 0 {
		most = math.MaxInt64
	}
	return min(max(n, least), most)
}

// scaleAmount returns n*by/of rounded down, at most [MaxAmount]. All are positive.
func scaleAmount(n, by, of int64) int64 {
	hi, lo := bits.Mul64(uint64(n), uint64(by))
	if hi >= uint64(of) {
		return MaxAmount
	}
	q, _ := bits.Div64(hi, lo, uint64(of))
	return int64(min(q, MaxAmount))
}
