package firewall

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/google/nftables"
)

// ruleComment identifies Skein's rule in another program's chain.
const ruleComment = "skein"

// ruleset is what matters of the machine's packet filters.
type ruleset struct {
	hooks      []hook
	firewalld  bool     // its nftables table exists in this network namespace
	markTables int      // how many of Skein's exist
	stamps     []string // all that are in those
	noNftables bool     // the kernel has none
	incomplete bool     // a part could not be read
}

// hook is another program's base chain for input, forwarded or output packets.
type hook struct {
	family      nftables.TableFamily
	table, name string
	legacy      string // the program that manages it, if it belongs to legacy iptables
	input       bool
	closed      bool   // it drops what no rule accepts
	ours        []rule // Skein's rules in it
	above       []rule // its first rules, which Skein's has to follow
	jumps       []string
}

// verdict is what a rule does with the packets that it matches.
type verdict int

const (
	continues verdict = iota
	accepts
	drops
	returns
	jumps
	goesTo
)

// rule is a rule of nftables or iptables.
type rule struct {
	conditional bool // it does not match every packet
	verdict     verdict
	target      string // the chain for jumps and goesTo
	ours        bool
	handle      uint64 // in nftables
	comment     string // only in the tables of marks
}

// readRuleset returns what it could read, also with an error.
func readRuleset(ctx context.Context) (ruleset, error) {
	found, nftErr := readNftables()
	legacy, legacyErr := readLegacy(ctx)
	found.hooks = append(found.hooks, legacy...)
	err := errors.Join(nftErr, legacyErr)
	found.incomplete = err != nil
	return found, err
}

// examineRules fills in what the hook's rules say. rulesOf returns those of a chain in the same table.
func (h *hook) examineRules(dropsByPolicy bool, rulesOf func(chain string) []rule) {
	for _, r := range rulesOf(h.name) {
		if r.ours {
			h.ours = append(h.ours, r)
		}
		if r.target != "" {
			h.jumps = append(h.jumps, r.target)
		}
	}
	h.closed = dropsByPolicy || findDefault(h.name, rulesOf) == drops
	h.above = findBans(rulesOf(h.name), rulesOf)
}

// findBans returns the first rules of a chain, up to the last jump to a list of banned clients. The
// programs that keep such lists put their jumps first, so whichever started last would otherwise win.
func findBans(rules []rule, rulesOf func(string) []rule) (above []rule) {
	for i, r := range rules {
		if r.verdict != jumps || strings.HasPrefix(r.target, "ufw") || !r.conditional && findDefault(r.target, rulesOf) == drops {
			break // the cluster's traffic might not get any further
		}
		if r.target == "DOCKER-USER" || strings.HasPrefix(r.target, "f2b-") {
			above = rules[:i+1]
		}
	}
	return above
}

// findDefault returns what a chain does with a packet that meets no condition. The kernel allows no
// loops of chains.
func findDefault(chain string, rulesOf func(string) []rule) verdict {
	for _, r := range rulesOf(chain) {
		if r.conditional {
			continue
		}
		switch r.verdict {
		case accepts, drops, returns:
			return r.verdict
		case jumps, goesTo:
			if v := findDefault(r.target, rulesOf); v != returns || r.verdict == goesTo {
				return v
			}
		case continues:
		}
	}
	return returns
}

// isIptables reports whether the iptables program can read the hook's table.
func (h hook) isIptables() bool {
	return h.family != nftables.TableFamilyINet && slices.Contains([]string{"filter", "mangle", "security", "raw"}, h.table) &&
		slices.Contains([]string{"INPUT", "FORWARD", "OUTPUT"}, h.name)
}

func (h hook) jumpsTo(prefix string) bool {
	return slices.ContainsFunc(h.jumps, func(chain string) bool { return strings.HasPrefix(chain, prefix) })
}

// insertRule puts the rule first, apart from bans. Further down it would not be reached: ufw, for one,
// drops packets for addresses that the machine does not have, as those for IPVS are.
func (h hook) insertRule(ctx context.Context) error {
	if h.legacy != "" {
		return h.changeLegacy(ctx, "-I", h.name, strconv.Itoa(len(h.above)+1))
	}
	return h.insertNftables()
}

func (h hook) deleteRules(ctx context.Context) error {
	var errs []error
	for _, r := range h.ours {
		if h.legacy != "" {
			errs = append(errs, h.changeLegacy(ctx, "-D", h.name))
		} else {
			errs = append(errs, h.deleteNftables(r))
		}
	}
	return errors.Join(errs...)
}
