package flagfile

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/internal/userfile"
)

// joinOnlyKey is a flag of `skein join` alone. Its file is that of all later starts, too.
const joinOnlyKey = "token-file"

// Load sets the flags that file names and the command line did not. Its error joins one for
// each key that is unknown or has a wrong value. fixed is as for [Set].
func Load(path string, fs *pflag.FlagSet, fixed []string) error {
	keys, err := ReadKeys(path)
	if err != nil {
		return err
	}
	var errs []error
	for _, key := range keys {
		var err error
		switch f := fs.Lookup(key.Key); {
		case f == nil && key.Key != joinOnlyKey:
			err = fmt.Errorf("unknown setting %q%s", key.Key, findCounterpart(key.Key, fs))
		case f != nil && !f.Changed:
			err = Set(fs, key, fixed)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: line %d: %w", path, key.Line, err))
		}
	}
	return errors.Join(errs...)
}

// ReadKeys returns the keys of a file in their order.
func ReadKeys(path string) ([]userfile.Setting, error) {
	text, err := userfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	keys, err := userfile.ParseSettings(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return keys, nil
}

// Set gives a flag the value of its key, as if that stood on the command line. Without a value
// the flag keeps its default, against what the peer has saved, unless it is among fixed.
func Set(fs *pflag.FlagSet, key userfile.Setting, fixed []string) error {
	f := fs.Lookup(key.Key)
	if f == nil {
		return fmt.Errorf("unknown setting %q", key.Key)
	}
	if key.IsEmpty() && key.Key != "manifests-dir" { // there it means none: nothing is applied unasked
		f.Changed = !slices.Contains(fixed, key.Key)
		return nil
	}
	text, err := joinValues(f, key)
	if err != nil {
		return err
	}
	if err = fs.Set(key.Key, text); err != nil && f.Value.Type() != "string" && fs.Set(key.Key, RetypeScalar(text)) == nil {
		return nil
	}
	return err
}

// joinValues returns the text for a flag. Commas and spaces separate the items of a list.
func joinValues(f *pflag.Flag, key userfile.Setting) (string, error) {
	items := slices.Clone(key.Values)
	for i, name := range key.Names {
		sign, takesMap := map[string]string{"eviction-hard": "<", "controller-options": "="}[key.Key]
		if !takesMap {
			return "", fmt.Errorf("%s: want a value or a list, not a map", key.Key)
		}
		items[i] = name + sign + items[i]
	}
	text := strings.Join(items, ",")
	if _, isSlice := f.Value.(pflag.SliceValue); isSlice {
		text = regexp.MustCompile(`\s*([,<])\s*`).ReplaceAllString(text, "$1")
	}
	if key.IsList {
		text = strings.Join(strings.Fields(text), ",")
	}
	return text, nil
}

// RetypeScalar returns what YAML 1.1 makes of a boolean or a number, in the form that flags take:
// true of yes, 1000000 of 1e6. Other texts stay.
func RetypeScalar(text string) string {
	var value any
	_ = yaml.Unmarshal([]byte(text), &value) // then it is neither
	switch value := value.(type) {
	case bool:
		return strconv.FormatBool(value)
	case float64:
		return strconv.FormatFloat(value, 'f', -1, 64)
	}
	return text
}

// findCounterpart returns, in brackets after a space, what to write for an unknown key: one of
// k3s, or one of ours in another spelling. It returns "" if it does not know.
func findCounterpart(key string, fs *pflag.FlagSet) string {
	advice := map[string]string{
		"advertise-address":           "use address",
		"cluster-init":                "leave it out: every cluster can have several peers",
		"container-runtime-endpoint":  "use runtime-endpoint",
		"debug":                       "use log-level",
		"default-local-storage-path":  "use volumes-dir",
		"disable":                     "leave it out: k3s's add-ons are not installed, see docs/from-k3s.md",
		"flannel-backend":             "use overlay",
		"https-listen-port":           "use port",
		"kube-apiserver-arg":          "each flag of the API server is a key of its own",
		"kube-controller-manager-arg": "use controller-options",
		"kube-scheduler-arg":          "use scheduler-config",
		"kubelet-arg":                 "use kubelet-config",
		"node-ip":                     "use address",
		"node-label":                  "use `skein label node`",
		"node-name":                   "use name",
		"node-taint":                  "use `skein taint node`",
		"private-registry":            "see docs/guides/images.md",
		"write-kubeconfig":            "use kubeconfig-out",
		"write-kubeconfig-mode":       "`skein kubeconfig` prints one for users other than root",
	}[key]
	letters := strings.NewReplacer("-", "", "_", "")
	fs.VisitAll(func(f *pflag.Flag) {
		if strings.EqualFold(letters.Replace(key), letters.Replace(f.Name)) {
			advice = "use " + f.Name
		}
	})
	if advice == "" {
		return ""
	}
	return " (" + advice + ")"
}
