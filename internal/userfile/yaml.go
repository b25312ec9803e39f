package userfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// parseDocuments returns the YAML documents of text that are not empty, up to the first error.
// It expands no alias.
func parseDocuments(text []byte) (all []*yaml.Node, _ error) {
	if err := checkUTF8(text); err != nil {
		return nil, err
	}
	for documents := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var d yaml.Node
		if err := documents.Decode(&d); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return all, explainSyntax(text, err)
		}
		if len(d.Content) > 0 && !isNull(d.Content[0]) {
			all = append(all, d.Content[0])
		}
	}
}

func checkUTF8(text []byte) error {
	for i, line := range bytes.Split(text, []byte("\n")) {
		if !utf8.Valid(line) {
			return fmt.Errorf("line %d: it is not in UTF-8: save the file as UTF-8", i+1)
		}
	}
	return nil
}

// explainSyntax adds to the parser's error what it leaves out: the line if that is the first, and
// a cause that cannot be seen.
func explainSyntax(text []byte, err error) error {
	message := strings.TrimPrefix(err.Error(), "yaml: ")
	if !strings.HasPrefix(message, "line ") && !strings.Contains(message, "anchor") && !strings.Contains(message, "control characters") {
		message = "line 1: " + message
	}
	if before, _, found := bytes.Cut(text, []byte("\u00a0")); found {
		message += fmt.Sprintf(" (line %d has a no-break space, as pasted from a web page)", 1+bytes.Count(before, []byte("\n")))
	}
	return errors.New(message)
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

// Setting is one key of a YAML file, with its value as it was typed: no is not false, nor is 010 8.
type Setting struct {
	Key  string
	Line int
	// Values has one text for a scalar, one for each item of a list or value of a map, and none
	// if the key has no value.
	Values []string
	// Names has the keys of a map, in the order of Values.
	Names  []string
	IsList bool
}

// IsEmpty reports whether the key stands there without a value, or with null.
func (s Setting) IsEmpty() bool { return len(s.Values) == 0 && !s.IsList }

// ParseSettings returns the keys of all documents of text in the order of their lines. A value is a
// scalar, or a list or map of scalars. Errors name the line.
func ParseSettings(text []byte) (all []Setting, _ error) {
	documents, err := parseDocuments(text)
	if err != nil {
		return nil, err
	}
	for _, d := range documents {
		if all, err = appendSettings(all, d); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// appendSettings adds the keys of a map, also those that it merges in with <<.
func appendSettings(all []Setting, document *yaml.Node) ([]Setting, error) {
	if document.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("line %d: want key: value, with a space after the colon", document.Line)
	}
	lines := map[string]int{}
	for _, s := range all {
		lines[s.Key] = s.Line
	}
	own := map[string]int{}
	for i := 0; i < len(document.Content); i += 2 {
		key := document.Content[i]
		if first, twice := lines[key.Value]; twice {
			return nil, fmt.Errorf("line %d: %s is already set in line %d", key.Line, key.Value, first)
		}
		lines[key.Value], own[key.Value] = key.Line, key.Line
	}
	var values map[string]yaml.Node
	if err := document.Decode(&values); err != nil {
		return nil, fmt.Errorf("line %d: want a map with string keys", document.Line)
	}
	for key, value := range values {
		s := Setting{Key: key, Line: value.Line}
		if line, isOwn := own[key]; isOwn {
			s.Line = line
		}
		if err := s.readValue(followAlias(&value)); err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b Setting) int { return cmp.Or(a.Line-b.Line, strings.Compare(a.Key, b.Key)) })
	return all, nil
}

func (s *Setting) readValue(n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode {
		if !isNull(n) {
			s.Values = []string{n.Value}
		}
		return nil
	}
	s.IsList = n.Kind == yaml.SequenceNode
	for i, item := range n.Content {
		switch item = followAlias(item); {
		case item.Kind == yaml.SequenceNode && s.IsList && len(item.Content) == 1 && item.Content[0].Kind == yaml.ScalarNode:
			s.Values = append(s.Values, "["+item.Content[0].Value+"]") // an IPv6 address in its brackets
		case item.Kind != yaml.ScalarNode:
			return fmt.Errorf("line %d: %s: want plain values in its list or map; put this one in quotes", item.Line, s.Key)
		case !s.IsList && i%2 == 0:
			s.Names = append(s.Names, item.Value)
		default:
			s.Values = append(s.Values, item.Value)
		}
	}
	return nil
}

func followAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}
