package decide

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// An image counts by its size between these bounds.
const (
	minImageBytes = 23 << 20
	maxImageBytes = 1000 << 20
)

// imagesPresentScore is the least that a node with all of a pod's images gets. Upstream gives
// nothing for small ones, but a pull also takes a registry that answers. It outweighs as many
// percent of a node's load, and not the spreading of replicas.
const imagesPresentScore = 20

// scoreImageLocality prefers nodes that have the pod's images. A large image counts more, and less
// if few nodes have it; else all pods would go to the first node that pulled it.
func scoreImageLocality(s *Snapshot, p *PodInfo, nodes []*Node, out []int64) bool {
	images := listImages(p.Object)
	if !slices.ContainsFunc(images, func(name string) bool { return s.nodesWithImage[name] > 0 }) {
		return false
	}
	high := int64(maxImageBytes * len(images))
	for i, n := range nodes {
		var sum, present int64
		for _, name := range images {
			if size, ok := n.images[name]; ok {
				sum += size * int64(s.nodesWithImage[name]) / int64(len(s.nodes))
				present++
			}
		}
		bySize := maxScore * (min(max(sum, minImageBytes), high) - minImageBytes) / (high - minImageBytes)
		out[i] = max(bySize, imagesPresentScore*present/int64(len(images)))
	}
	return true
}

// listImages returns the full names of the images that a pod needs to start, each once.
func listImages(p *corev1.Pod) (names []string) {
	add := func(image string) {
		if name := fullImageName(image); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	for i := range p.Spec.Containers {
		add(p.Spec.Containers[i].Image)
	}
	for i := range p.Spec.InitContainers {
		add(p.Spec.InitContainers[i].Image)
	}
	for i := range p.Spec.Volumes {
		if v := p.Spec.Volumes[i].Image; v != nil {
			add(v.Reference)
		}
	}
	return names
}

// fullImageName spells a name as engines report it: with registry, and with a digest or else a tag.
func fullImageName(image string) string {
	name, digest, pinned := strings.Cut(image, "@")
	tag := ":latest"
	if i := strings.LastIndexByte(name, ':'); i > strings.LastIndexByte(name, '/') {
		name, tag = name[:i], name[i:]
	}
	if pinned {
		tag = "@" + digest
	}
	name = strings.TrimPrefix(name, "docker.io/")
	switch first, _, nested := strings.Cut(name, "/"); {
	case !nested:
		return "docker.io/library/" + name + tag
	case first != "localhost" && !strings.ContainsAny(first, ".:"):
		return "docker.io/" + name + tag
	default:
		return name + tag
	}
}

// DescribeLocality returns the clause that names what of the pod's data lies on the node, for the
// end of a sentence about it; "" if nothing does.
func DescribeLocality(n *Node, p *PodInfo) string {
	var parts []string
	add := func(what string, names []string) {
		const longest = 300 // the note of an event has 1,024 bytes
		switch {
		case len(names) == 1:
			parts = append(parts, fmt.Sprintf("its %s %.*s", what, longest, names[0]))
		case len(names) > 1:
			parts = append(parts, fmt.Sprintf("its %ss %.*s", what, longest, strings.Join(names, ", ")))
		}
	}
	add("volume", p.LocalClaims)
	add("image", slices.DeleteFunc(listImages(p.Object), func(name string) bool {
		_, present := n.images[name]
		return !present
	}))
	if len(parts) == 0 {
		return ""
	}
	return ", which has " + strings.Join(parts, " and ")
}
