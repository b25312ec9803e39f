package flagfile

import (
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"skein.dev/skein/internal/timeflag"
)

// Group is the annotation of a flag that holds the title under which help
// lists it.
const Group = "skein_group"

// AddGroup adds to fs what add declares, in that order.
func AddGroup(fs *pflag.FlagSet, title string, add func(*pflag.FlagSet)) {
	group := pflag.NewFlagSet(title, pflag.ContinueOnError)
	group.SortFlags = false
	add(group)
	timeflag.AllowDays(group)
	group.VisitAll(func(f *pflag.Flag) {
		f.Annotations = map[string][]string{Group: {title}}
		fs.AddFlag(f)
	})
}

// textSlice is a comma-separated flag of values with a textual
// form; setting it replaces what it held.
type textSlice[T fmt.Stringer] struct {
	values *[]T
	parse  func(string) (T, error)
	kind   string
}

// NewList returns the value of a flag that sets values to a comma-separated list. kind is what help calls an item.
func NewList[T fmt.Stringer](values *[]T, parse func(string) (T, error), kind string) pflag.Value {
	return textSlice[T]{values, parse, kind}
}

// pflag treats a value with these methods as a list.
var _ pflag.SliceValue = textSlice[fmt.Stringer]{}

func (s textSlice[T]) Type() string { return s.kind }

func (s textSlice[T]) String() string { return strings.Join(s.GetSlice(), ",") }

func (s textSlice[T]) Set(text string) error { return s.Replace(strings.Split(text, ",")) }

func (s textSlice[T]) Append(text string) error {
	v, err := s.parse(text)
	if err != nil {
		return err
	}
	*s.values = append(*s.values, v)
	return nil
}

func (s textSlice[T]) Replace(texts []string) error {
	values := make([]T, 0, len(texts))
	for _, text := range texts {
		if text = strings.TrimSpace(text); text == "" {
			continue
		}
		v, err := s.parse(text)
		if err != nil {
			return err
		}
		values = append(values, v)
	}
	*s.values = values
	return nil
}

func (s textSlice[T]) GetSlice() []string {
	if s.values == nil {
		return nil
	}
	texts := make([]string, 0, len(*s.values))
	for _, v := range *s.values {
		texts = append(texts, v.String())
	}
	return texts
}
