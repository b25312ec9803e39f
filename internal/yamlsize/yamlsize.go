// Package yamlsize finds YAML that its aliases would expand too far. The decoder's own guard counts
// nodes, so a thousand aliases of one long text pass it.
//
// Its invariant: it expands nothing, and its time and memory are linear in the text.
package yamlsize

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	yamlv2 "go.yaml.in/yaml/v2"
	"go.yaml.in/yaml/v3"
)

// ErrTooLarge refuses a document that its aliases expand beyond the limit.
var ErrTooLarge = errors.New("the YAML is too large once its aliases are expanded")

// Check returns ErrTooLarge if the first document of text expands to more than limit bytes, and another error
// if it can be decoded but not measured. What is no YAML passes: its decoder refuses it in its own words.
func Check(text []byte, limit int) error {
	if bytes.IndexByte(text, '*') < 0 || bytes.IndexByte(text, '&') < 0 || json.Valid(text) {
		return nil
	}
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil && canParse(text) {
		return fmt.Errorf("measure aliases: %w", err)
	}
	if measureNode(&document, map[*yaml.Node]int{}, limit) > limit {
		return ErrTooLarge
	}
	return nil
}

// canParse asks the older parser, which Kubernetes decodes with and which shows no nodes. It takes
// some texts that the newer one refuses.
func canParse(text []byte) bool {
	var number int // nothing is expanded into that
	err := yamlv2.Unmarshal(text, &number)
	_, isNoNumber := errors.AsType[*yamlv2.TypeError](err)
	return err == nil || isNoNumber
}

// measureNode returns the expanded size of n, or some size above limit. A node counts its text and
// one byte. anchored has the sizes of the anchors so far.
func measureNode(n *yaml.Node, anchored map[*yaml.Node]int, limit int) int {
	if n.Kind == yaml.AliasNode {
		if size, isComplete := anchored[n.Alias]; isComplete {
			return size
		}
		return limit + 1 // it contains itself
	}
	size := 1 + len(n.Value)
	for _, child := range n.Content {
		if size += measureNode(child, anchored, limit); size > limit {
			return size
		}
	}
	if n.Anchor != "" {
		anchored[n] = size
	}
	return size
}
