package route

import (
	"strconv"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
)

// guardReader reads annotations of ingress-nginx that keep clients out, and notes those that it cannot use.
type guardReader struct {
	ingress *networkingv1.Ingress
	faults  []fault
}

func (g *guardReader) noteFault(name, why string) {
	g.faults = append(g.faults, fault{annotationPrefix + name, why})
}

func (g *guardReader) readText(name string) (text string, has bool) {
	_, has = g.ingress.Annotations[annotationPrefix+name]
	return readText(g.ingress, name), has
}

// readMain returns the annotation that switches a guard on. Without it, none of the others may ask for anything.
func (g *guardReader) readMain(name string, others []string) (text string, has bool) {
	if text, has = g.readText(name); has {
		return text, true
	}
	for _, other := range others {
		if value, has := g.readText(other); has && !isOff(value) {
			g.noteFault(other, "needs "+name)
		}
	}
	return "", false
}

func (g *guardReader) readNumber(name string, otherwise int) int {
	text, has := g.readText(name)
	n, err := strconv.ParseUint(text, 10, 31)
	if err == nil {
		return int(n)
	}
	if has {
		g.noteFault(name, "is not a number")
	}
	return otherwise
}

func (g *guardReader) readFlag(name string) bool {
	text, has := g.readText(name)
	value, ok := readBool(text)
	if has && !ok {
		g.noteFault(name, "is neither true nor false")
	}
	return value
}

// readTemplate returns a value that may have variables.
func (g *guardReader) readTemplate(name string) string {
	text, _ := g.readText(name)
	if !canExpand(text) {
		g.noteFault(name, "uses an unsupported variable, or too many variables")
	}
	return text
}

// nameSecret reads "name" or "namespace/name".
func nameSecret(i *networkingv1.Ingress, text string) types.NamespacedName {
	if namespace, name, both := strings.Cut(text, "/"); both {
		return types.NamespacedName{Namespace: namespace, Name: name}
	}
	return types.NamespacedName{Namespace: i.Namespace, Name: text}
}
