package firewall

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/google/nftables/xt"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// ownPrefix begins the names of all of Skein's tables.
const ownPrefix = "skein"

// attributes are those of one netlink message or nested attribute, by type.
type attributes map[uint16][]byte

// listAttributes returns nothing for what is malformed, which the kernel does not send.
func listAttributes(data []byte) []netlink.Attribute {
	all, _ := netlink.UnmarshalAttributes(data)
	return all
}

func parseAttributes(data []byte) attributes {
	out := attributes{}
	for _, a := range listAttributes(data) {
		out[a.Type&^(netlink.Nested|netlink.NetByteOrder)] = a.Data
	}
	return out
}

func (a attributes) readText(key uint16) string {
	text, _, _ := bytes.Cut(a[key], []byte{0})
	return string(text)
}

func (a attributes) readNumber(key uint16) (n uint64) {
	for _, b := range a[key] {
		n = n<<8 | uint64(b)
	}
	return n
}

// dumpObjects lists objects of nftables. Package nftables would leave out the expressions that it does not
// know, and a rule with a condition could then look like one without.
func dumpObjects(c *netlink.Conn, kind uint16, family nftables.TableFamily, filter ...netlink.Attribute) ([]attributes, error) {
	data, err := netlink.MarshalAttributes(filter)
	if err != nil {
		return nil, err
	}
	replies, err := c.Execute(netlink.Message{
		Header: netlink.Header{Type: netlink.HeaderType(unix.NFNL_SUBSYS_NFTABLES<<8 | kind), Flags: netlink.Request | netlink.Dump},
		Data:   append([]byte{byte(family), unix.NFNETLINK_V0, 0, 0}, data...),
	})
	if err != nil {
		return nil, fmt.Errorf("list nftables: %w", err)
	}
	var out []attributes
	for _, m := range replies {
		if len(m.Data) >= headerSize {
			out = append(out, parseAttributes(m.Data[headerSize:]))
		}
	}
	return out, nil
}

// headerSize is that of struct nfgenmsg.
const headerSize = 4

// lacksNftables reports whether err means that the kernel has no nfnetlink, or no nf_tables behind it.
func lacksNftables(err error) bool {
	return errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EINVAL)
}

func readNftables() (found ruleset, _ error) {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err == nil {
		defer func() { _ = c.Close() }()
		for _, f := range []nftables.TableFamily{nftables.TableFamilyINet, nftables.TableFamilyIPv4, nftables.TableFamilyIPv6} {
			err = errors.Join(err, found.readFamily(c, f))
		}
	}
	if lacksNftables(err) {
		return ruleset{noNftables: true}, nil
	}
	return found, err
}

func (s *ruleset) readFamily(c *netlink.Conn, family nftables.TableFamily) error {
	chains, err := dumpObjects(c, unix.NFT_MSG_GETCHAIN, family)
	errs := []error{err}
	for _, ch := range chains {
		h := hook{family: family, table: ch.readText(unix.NFTA_CHAIN_TABLE), name: ch.readText(unix.NFTA_CHAIN_NAME)}
		at := parseAttributes(ch[unix.NFTA_CHAIN_HOOK]).readNumber(unix.NFTA_HOOK_HOOKNUM)
		h.input = at == unix.NF_INET_LOCAL_IN
		switch {
		case h.table == markTable && h.name == neededChain:
			rules, err := readRules(c, h, h.name)
			errs = append(errs, err)
			for _, r := range rules {
				if r.comment != "" {
					s.stamps = append(s.stamps, r.comment)
				}
			}
		case ch.readText(unix.NFTA_CHAIN_TYPE) != "filter", !h.input && at != unix.NF_INET_FORWARD && at != unix.NF_INET_LOCAL_OUT:
		case h.table == markTable && h.name == "input":
			s.markTables++
		case strings.HasPrefix(h.table, ownPrefix):
		case strings.HasPrefix(h.table, "firewalld"): // it has a second table during a reload
			s.firewalld = true
		default:
			h.examineRules(ch.readNumber(unix.NFTA_CHAIN_POLICY) == uint64(nftables.ChainPolicyDrop), func(chain string) []rule {
				rules, err := readRules(c, h, chain)
				errs = append(errs, err)
				return rules
			})
			s.hooks = append(s.hooks, h)
		}
	}
	return errors.Join(errs...)
}

func readRules(c *netlink.Conn, in hook, chain string) ([]rule, error) {
	all, err := dumpObjects(c, unix.NFT_MSG_GETRULE, in.family,
		netlink.Attribute{Type: unix.NFTA_RULE_TABLE, Data: []byte(in.table + "\x00")},
		netlink.Attribute{Type: unix.NFTA_RULE_CHAIN, Data: []byte(chain + "\x00")})
	rules := make([]rule, 0, len(all))
	for _, a := range all {
		r := rule{handle: a.readNumber(unix.NFTA_RULE_HANDLE), ours: bytes.Contains(a[unix.NFTA_RULE_USERDATA], encodeComment())}
		if in.table == markTable {
			r.comment, _ = userdata.GetString(a[unix.NFTA_RULE_USERDATA], userdata.TypeComment)
		}
		for _, item := range listAttributes(a[unix.NFTA_RULE_EXPRESSIONS]) {
			e := parseAttributes(item.Data)
			r.addExpression(e.readText(unix.NFTA_EXPR_NAME), parseAttributes(e[unix.NFTA_EXPR_DATA]))
		}
		rules = append(rules, r)
	}
	return rules, err
}

func encodeComment() []byte { return userdata.AppendString(nil, userdata.TypeComment, ruleComment) }

func (r *rule) addExpression(name string, data attributes) {
	switch {
	case name == "counter", name == "log":
	case name == "match" && data.readText(unix.NFTA_MATCH_NAME) == "comment": // as iptables-restore writes it
		r.ours = r.ours || data.readText(unix.NFTA_MATCH_INFO) == ruleComment
	case name == "reject", name == "target" && data.readText(unix.NFTA_TARGET_NAME) == "REJECT":
		r.verdict = drops
	case name == "immediate" && data.readNumber(unix.NFTA_IMMEDIATE_DREG) == unix.NFT_REG_VERDICT:
		v := parseAttributes(parseAttributes(data[unix.NFTA_IMMEDIATE_DATA])[unix.NFTA_DATA_VERDICT])
		r.target = v.readText(unix.NFTA_VERDICT_CHAIN)
		r.verdict = map[expr.VerdictKind]verdict{
			expr.VerdictAccept: accepts, expr.VerdictDrop: drops, expr.VerdictReturn: returns, expr.VerdictJump: jumps, expr.VerdictGoto: goesTo,
		}[expr.VerdictKind(int32(v.readNumber(unix.NFTA_VERDICT_CODE)))]
	default:
		r.conditional = true
	}
}

// insertNftables writes the rule as iptables would in a table of iptables: before version 1.8.9 that
// program refuses to read a table with a native match of the mark, which would break ufw and Docker.
func (h hook) insertNftables() error {
	bit := binary.NativeEndian.AppendUint32(nil, acceptMark)
	marked := hasBits(&expr.Meta{Key: expr.MetaKeyMARK, Register: 1}, acceptMark)[0]
	if h.isIptables() {
		info := xt.Unknown(slices.Concat(bit, bit, make([]byte, 8))) // struct xt_mark_mtinfo1: mark, mask, invert, padding
		marked = match{&expr.Match{Name: "mark", Rev: 1, Info: &info}}
	}
	c, err := nftables.New()
	if err == nil {
		table := &nftables.Table{Family: h.family, Name: h.table}
		r := &nftables.Rule{
			Table: table, Chain: &nftables.Chain{Table: table, Name: h.name}, UserData: encodeComment(),
			Exprs: append(marked, &expr.Counter{}, &expr.Verdict{Kind: expr.VerdictAccept}),
		}
		if len(h.above) == 0 {
			c.InsertRule(r)
		} else {
			r.Position = h.above[len(h.above)-1].handle
			c.AddRule(r)
		}
		err = c.Flush()
	}
	if err != nil {
		return fmt.Errorf("add a rule to chain %s of nftables table %s: %w", h.name, h.table, err)
	}
	return nil
}

func (h hook) deleteNftables(r rule) error {
	c, err := nftables.New()
	if err == nil {
		table := &nftables.Table{Family: h.family, Name: h.table}
		err = errors.Join(c.DelRule(&nftables.Rule{Table: table, Chain: &nftables.Chain{Table: table, Name: h.name}, Handle: r.handle}), c.Flush())
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("delete a rule from chain %s of nftables table %s: %w", h.name, h.table, err)
	}
	return nil
}
