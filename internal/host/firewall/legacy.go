package firewall

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"

	"skein.dev/skein/network/ns"
)

// legacyTimeout bounds a call of iptables, which waits for a lock that all its callers share.
const legacyTimeout = 20 * time.Second

// listLegacyFamilies returns "ip" and "ip6" if they have a filter table of legacy iptables. Asking
// the program would create the table.
func listLegacyFamilies() (out []string) {
	for _, family := range []string{"ip", "ip6"} {
		names, _ := os.ReadFile("/proc/thread-self/net/" + family + "_tables_names") // missing without the module
		if slices.Contains(strings.Fields(string(names)), "filter") {
			out = append(out, family)
		}
	}
	return out
}

func hasLegacyTables(netns string) (has bool) {
	err := ns.Do(netns, func() error {
		has = len(listLegacyFamilies()) > 0
		return nil
	})
	return has || err != nil
}

// findLegacyProgram returns the path of the legacy variant of iptables or ip6tables, "" if there is none.
func findLegacyProgram(ctx context.Context, name string) string {
	for _, candidate := range []string{name + "-legacy", name} {
		for _, dir := range []string{"", "/usr/sbin/", "/sbin/"} {
			path, err := exec.LookPath(dir + candidate)
			if err != nil {
				continue
			}
			if candidate != name {
				return path
			}
			if version, err := runLegacy(ctx, path, "--version"); err == nil && !strings.Contains(version, "nf_tables") {
				return path
			}
		}
	}
	return ""
}

func runLegacy(ctx context.Context, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, legacyTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), nil
}

func readLegacy(ctx context.Context) (hooks []hook, _ error) {
	var errs []error
	for _, family := range listLegacyFamilies() {
		program := findLegacyProgram(ctx, family+"tables")
		if program == "" {
			continue // then no firewall of this machine has written the table
		}
		listing, err := runLegacy(ctx, program, "-w", "-S")
		errs = append(errs, err)
		for _, h := range parseLegacy(listing) {
			h.legacy, h.family = program, nftables.TableFamilyIPv4
			if family == "ip6" {
				h.family = nftables.TableFamilyIPv6
			}
			hooks = append(hooks, h)
		}
	}
	return hooks, errors.Join(errs...)
}

// parseLegacy reads the output of `iptables -S`.
func parseLegacy(listing string) (hooks []hook) {
	comment := regexp.MustCompile(` -m comment --comment ("(?:[^"\\]|\\.)*"|\S+)`)
	rules, policies := map[string][]rule{}, map[string]string{}
	for line := range strings.Lines(listing) {
		words := strings.Fields(comment.ReplaceAllString(line, ""))
		switch {
		case len(words) < 3:
		case words[0] == "-P":
			policies[words[1]] = words[2]
			hooks = append(hooks, hook{table: "filter", name: words[1], input: words[1] == "INPUT"})
		case words[0] == "-A":
			r := parseLegacyRule(words[2:])
			r.ours = strings.TrimSpace(line) == "-A "+words[1]+" "+legacyRule()
			rules[words[1]] = append(rules[words[1]], r)
		}
	}
	for i, h := range hooks {
		hooks[i].examineRules(policies[h.name] == "DROP", func(chain string) []rule { return rules[chain] })
	}
	return hooks
}

func parseLegacyRule(words []string) rule {
	i := slices.IndexFunc(words, func(w string) bool { return w == "-j" || w == "-g" })
	if i < 0 || i+1 == len(words) {
		return rule{conditional: true}
	}
	r := rule{conditional: i > 0}
	switch target := words[i+1]; {
	case target == "ACCEPT":
		r.verdict = accepts
	case target == "DROP", target == "REJECT":
		r.verdict = drops
	case target == "RETURN":
		r.verdict = returns
	case words[i] == "-g":
		r.verdict, r.target = goesTo, target
	default: // a target such as LOG acts like an empty chain
		r.verdict, r.target = jumps, target
	}
	return r
}

func legacyRule() string {
	return fmt.Sprintf("-m mark --mark %#x/%#x -m comment --comment %s -j ACCEPT", acceptMark, acceptMark, ruleComment)
}

// changeLegacy inserts (-I) or deletes (-D) Skein's rule, as the command says.
func (h hook) changeLegacy(ctx context.Context, command ...string) error {
	_, err := runLegacy(ctx, h.legacy, slices.Concat([]string{"-w"}, command, strings.Fields(legacyRule()))...)
	return err
}
