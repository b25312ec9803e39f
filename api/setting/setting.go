// Package setting defines the settings of the whole mesh that may change while it runs,
// and the messages of the API path /mesh/v1/settings.
//
// Its invariant: the JSON form is a promise to programs, and so are the names.
package setting

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"skein.dev/skein/api/store"
)

// Path answers GET with a List, and at PUT with the query name=NAME&value=VALUE changes
// one setting.
const Path = "/mesh/v1/settings"

// Voters is how many peers vote in the store: 1, 3 or 5, or BySize.
const Voters = "voters"

// FullPeers is the number of full peers from which on machines join as workers.
const FullPeers = "full-peers"

// VIP is the virtual address of the API, for which one peer at a time answers, or None.
const VIP = "vip"

// The scheduler's configuration is a document that kubectl should edit: a key of a ConfigMap in
// kube-system. To write it takes the right to change settings.
const (
	SchedulerConfigMap = "skein-scheduler"
	SchedulerConfigKey = "config.yaml"
)

// None says that the API has no virtual address or no further names, or the store no quota.
const None = "none"

// BySize has as many peers vote as the mesh can use, at most five, and the store's quota follow the peers' memory.
const BySize = "auto"

// ErrUnknown refuses a name that no setting has.
var ErrUnknown = errors.New("there is no such setting")

// List are all settings, sorted by name.
type List struct {
	Settings []Setting `json:"settings"`
}

// Setting is one of them as it is in force.
type Setting struct {
	Name    string `json:"name"`
	Value   string `json:"value"`
	Default string `json:"default"`
	// Meaning says what the setting decides, and which values it takes.
	Meaning string `json:"meaning"`
}

// definition declares a setting.
type definition struct {
	Setting

	check func(value string) error
}

func listDefinitions() []definition {
	return []definition{{
		// Beyond twenty the store's leader spends a tenth of a core on them: docs/reference/guarantees.md.
		Setting{Name: FullPeers, Default: "20", Meaning: "number of full peers at which new machines join as workers: 1 or more"},
		isPositive,
	}, {
		Setting{Name: StoreQuota, Default: BySize, Meaning: "maximum size of the store: a size such as 2Gi, none, or auto (based on the smallest full peer's memory)"},
		func(value string) error { _, err := ParseStoreQuota(value); return err },
	}, {
		Setting{Name: TLSSAN, Default: None, Meaning: "extra DNS names and IP addresses for the API's certificate, comma-separated, or none"},
		func(value string) error { _, err := ParseSANs(value); return err },
	}, {
		Setting{Name: VIP, Default: None, Meaning: "virtual IP address of the API, held by one peer at a time, or none"},
		func(value string) error { _, err := ParseVIP(value); return err },
	}, {
		Setting{Name: Voters, Default: BySize, Meaning: "how many peers vote in the store: 1, 3, 5, or auto (based on the cluster's size)"},
		oneOf(BySize, "1", "3", "5"),
	}}
}

func isPositive(value string) error {
	if n, err := strconv.Atoi(value); err != nil || n < 1 {
		return errors.New("want a number, 1 or more")
	}
	return nil
}

func oneOf(values ...string) func(string) error {
	return func(value string) error {
		if !slices.Contains(values, value) {
			return fmt.Errorf("want %s", strings.Join(values, ", "))
		}
		return nil
	}
}

// Key returns the key of the store that holds a setting's value.
func Key(name string) string { return "/skein/settings/" + name }

// Check refuses a value that the setting cannot have.
func Check(name, value string) error {
	for _, d := range listDefinitions() {
		if d.Name != name {
			continue
		}
		if err := d.check(value); err != nil {
			return fmt.Errorf("setting %s %q: %w", name, value, err)
		}
		return nil
	}
	return fmt.Errorf("setting %s: %w", name, ErrUnknown)
}

// Read returns all settings as they are in v.
func Read(v store.View) List {
	list := List{Settings: []Setting{}}
	for _, d := range listDefinitions() {
		d.Value = Find(v, d.Name)
		list.Settings = append(list.Settings, d.Setting)
	}
	return list
}

// Find returns the value of a setting in v, its default if it was never changed. A value
// that this program does not know, as a newer one may have written it, counts as that too.
func Find(v store.View, name string) string {
	for _, d := range listDefinitions() {
		if d.Name != name {
			continue
		}
		if kv := v.Get(Key(name)); kv != nil && d.check(string(kv.Value)) == nil {
			return string(kv.Value)
		}
		return d.Default
	}
	return ""
}

// ParseVIP reads a value of the setting [VIP]; [None] is the zero address.
func ParseVIP(value string) (netip.Addr, error) {
	if value == None {
		return netip.Addr{}, nil
	}
	a, err := netip.ParseAddr(value)
	if err != nil || !a.IsGlobalUnicast() || a.Is4In6() || a.Zone() != "" {
		return netip.Addr{}, errors.New("want an IP address that other machines can reach, or none")
	}
	return a, nil
}

// FindVIP returns the virtual address of the API in v, the zero address if there is none.
func FindVIP(v store.View) netip.Addr {
	a, _ := ParseVIP(Find(v, VIP)) // Find has checked it
	return a
}
