package config

import (
	"fmt"
	"os"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/host/datadir"
)

// ChooseName returns the name of this machine in a cluster: given, which is the value
// of --name, or the host name if that is empty. It is in lower case, as the kubelet would have it.
func ChooseName(given string) (member.Name, error) {
	if given != "" {
		return parseMachineName("name", given)
	}
	host, err := os.Hostname()
	if err != nil {
		return "", hint.Add(fmt.Errorf("find the host name: %w", err), "name this machine with --name")
	}
	return parseMachineName("host name", host)
}

// completeName names a peer or worker. Unlike a witness it needs a Peer object, whose name is a single DNS label,
// so a host name loses its domain.
func (c *Config) completeName() error {
	name, err := ChooseName(c.Name)
	if err != nil {
		return err
	}
	label, _, _ := strings.Cut(string(name), ".")
	if c.Name == "" {
		name = member.Name(label)
	}
	c.Name = string(name)
	if len(validation.IsDNS1123Label(c.Name)) == 0 {
		return nil
	}
	if r, err := datadir.LoadRecord(c.DataDir); err == nil && r.Name == name {
		return nil // an earlier version has accepted it
	}
	return hint.Add(
		fmt.Errorf("name %q: a peer's name has no dots and at most 63 characters", name),
		fmt.Sprintf("choose another with --name, for example --name %.63s", label),
	)
}

// foldName returns the one spelling of a host name: DNS ignores case and a final dot.
func foldName(text string) member.Name {
	return member.Name(strings.TrimSuffix(strings.ToLower(strings.TrimSpace(text)), "."))
}

// parseMachineName checks the name of a machine; origin tells the user where the text came from.
func parseMachineName(origin, text string) (member.Name, error) {
	name := foldName(text)
	if len(validation.IsDNS1123Subdomain(string(name))) > 0 {
		return "", hint.Add(
			fmt.Errorf("%s %q: a machine's name consists of letters, digits and hyphens, and begins and ends with a letter or digit", origin, text),
			"choose another with --name, for example --name node1",
		)
	}
	return name, nil
}
