package daemon

import (
	"fmt"
	"os"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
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

// foldName returns the one spelling of a host name: DNS ignores case and a final dot.
func foldName(text string) member.Name {
	return member.Name(strings.TrimSuffix(strings.ToLower(strings.TrimSpace(text)), "."))
}

// parseMachineName checks the name of a machine; origin tells the user where the text came from.
func parseMachineName(origin, text string) (member.Name, error) {
	name := foldName(text)
	if len(validation.IsDNS1123Subdomain(string(name))) > 0 {
		return "", hint.Add(
			fmt.Errorf("%s %q: a machine's name has at most 253 letters, digits, hyphens and dots, and each part begins and ends with a letter or digit", origin, text),
			"choose another with --name, for example --name node1",
		)
	}
	return name, nil
}
