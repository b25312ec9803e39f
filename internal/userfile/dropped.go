package userfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"go.yaml.in/yaml/v3"
)

// The checks here find what Kubernetes' decoders drop or change in silence. Their errors quote
// nothing of the text, which may have secrets.

// CheckDocuments fails unless all of text is YAML or JSON in UTF-8 in which no repeated key hides a
// value. Kubernetes' decoders stop where a document seems to end, as at a line that is indented less
// than the first, and take the last of repeated keys.
func CheckDocuments(text []byte) error {
	if err := checkUTF8(text); err != nil {
		return err
	}
	all, err := parseYAMLOrJSON(text)
	if err != nil {
		return err
	}
	return checkKeys(all, true)
}

// CheckOneDocument is [CheckDocuments] for a file of which only the first document is read, and fails
// if there is a second. A syntax error in the first passes, for its decoder tells of that.
func CheckOneDocument(text []byte) error {
	switch all, err := parseYAMLOrJSON(text); {
	case len(all) > 1:
		return fmt.Errorf("line %d: only the first YAML document of this file is read", all[1].Line)
	case len(all) == 1 && err != nil:
		return fmt.Errorf("%w, and the rest is ignored", err)
	default:
		return checkKeys(all, true)
	}
}

// parseYAMLOrJSON returns the documents up to the first error. JSON needs a parser of its own:
// its objects may follow each other without ---, and it has escapes that YAML lacks.
func parseYAMLOrJSON(text []byte) ([]*yaml.Node, error) {
	if isJSON(text) {
		r := jsonReader{text: text, tokens: json.NewDecoder(bytes.NewReader(text)), line: 1}
		r.tokens.UseNumber()
		return r.readValues(), nil
	}
	all, err := parseDocuments(text)
	if err == nil {
		return all, nil
	}
	var line int
	if _, _ = fmt.Sscanf(err.Error(), "line %d:", &line); line == 0 {
		return all, errors.New("it has a control character or an alias without an anchor")
	}
	return all, fmt.Errorf("near line %d: invalid YAML or JSON: check the indentation, and that objects are separated by ---", line)
}

// isJSON reports whether text is one or more objects in JSON.
func isJSON(text []byte) bool {
	if !bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		return false
	}
	for values := json.NewDecoder(bytes.NewReader(text)); ; {
		if err := values.Decode(new(json.RawMessage)); err != nil {
			return errors.Is(err, io.EOF)
		}
	}
}

// jsonReader makes nodes of valid JSON.
type jsonReader struct {
	text   []byte
	tokens *json.Decoder
	offset int64 // of the end of the last token
	line   int   // of offset
}

// readValues reads up to the end of the present object or array, or of the text.
func (r *jsonReader) readValues() (all []*yaml.Node) {
	for {
		token, err := r.tokens.Token()
		if err != nil || token == json.Delim('}') || token == json.Delim(']') {
			return all
		}
		r.line += bytes.Count(r.text[r.offset:r.tokens.InputOffset()], []byte("\n"))
		r.offset = r.tokens.InputOffset()
		n := &yaml.Node{Kind: yaml.ScalarNode, Line: r.line, Value: fmt.Sprint(token)}
		switch token {
		case json.Delim('{'):
			n.Kind, n.Content = yaml.MappingNode, r.readValues()
		case json.Delim('['):
			n.Kind, n.Content = yaml.SequenceNode, r.readValues()
		}
		all = append(all, n)
	}
}

// checkKeys fails if a map among or below the nodes has a key twice. Within an object the same value
// twice passes: charts do that to labels, and nothing is lost.
func checkKeys(nodes []*yaml.Node, areDocuments bool) error {
	for _, n := range nodes {
		seen := map[string]int{}
		for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
			key := n.Content[i]
			first, twice := seen[key.Value]
			switch {
			case !twice || key.Value == "<<" || key.Kind != yaml.ScalarNode:
				seen[key.Value] = i
			case areDocuments:
				return fmt.Errorf("line %d repeats the key of line %d: is a --- missing between two objects?", key.Line, n.Content[first].Line)
			case !isSameValue(n.Content[first+1], n.Content[i+1]):
				return fmt.Errorf("line %d repeats the key of line %d with another value: keep one", key.Line, n.Content[first].Line)
			}
		}
		if err := checkKeys(n.Content, false); err != nil {
			return err
		}
	}
	return nil
}

func isSameValue(a, b *yaml.Node) bool {
	return a.Kind == b.Kind && a.Value == b.Value && slices.EqualFunc(a.Content, b.Content, isSameValue)
}
