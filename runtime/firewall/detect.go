package firewall

import (
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/google/nftables"
)

// chain is an nftables or legacy iptables chain.
type chain struct {
	family, table, name string
	legacy              bool
	hook                hook
	drops               bool // the chain's policy is drop
}

type hook int

const (
	otherHook hook = iota // or no hook
	inputHook
	forwardHook
)

// Detect reads the nftables and legacy iptables rule sets of the calling thread's network
// namespace. It ignores the nftables table whose name is given in own, and those that close ports. If
// Detect fails to read one rule set, it still returns the filters of the other.
func Detect(own string) (Host, error) {
	modern, errModern := nftablesChains(own)
	legacy, errLegacy := legacyChains()
	chains := slices.Concat(modern, legacy)
	return Host{Input: filtersAt(inputHook, chains), Forward: filtersAt(forwardHook, chains)}, errors.Join(errModern, errLegacy)
}

// plainName matches names that are safe in a shell command without quotes.
var plainName = regexp.MustCompile(`^[\w.-]+$`)

// nftablesChains lists the chains that IPv4 packets pass through, except base chains that have no
// effect.
func nftablesChains(own string) ([]chain, error) {
	conn, err := nftables.New()
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	all, err := conn.ListChains()
	if err != nil {
		return nil, fmt.Errorf("list nftables chains: %w", err)
	}
	families := map[nftables.TableFamily]string{nftables.TableFamilyIPv4: "ip", nftables.TableFamilyINet: "inet"}
	var out []chain
	for _, c := range all {
		ch := chain{family: families[c.Table.Family], table: c.Table.Name, name: c.Name}
		isOwn := ch.table == own || ch.table == apiTable || ch.table == hostPortsTable
		if ch.family == "" || isOwn || !plainName.MatchString(ch.table+ch.name) {
			continue
		}
		if c.Hooknum != nil && c.Type == nftables.ChainTypeFilter {
			ch.hook = map[nftables.ChainHook]hook{*nftables.ChainHookInput: inputHook, *nftables.ChainHookForward: forwardHook}[*c.Hooknum]
			ch.drops = c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop
		}
		if ch.hook != otherHook && !ch.drops {
			// The library cannot decode every rule, so after an error, assume that the chain has
			// rules.
			if rules, err := conn.GetRules(c.Table, c); err == nil && len(rules) == 0 {
				continue
			}
		}
		out = append(out, ch)
	}
	return out, nil
}

// filtersAt returns the filters at a hook that drop packets by default. If there are none, it
// returns all filters at the hook, because an individual rule may also drop packets.
func filtersAt(h hook, chains []chain) []Filter {
	var strict, lenient []Filter
	for _, c := range chains {
		if c.hook != h {
			continue
		}
		f := identifyFilter(c, chains)
		list := &lenient
		if c.drops || f.Manager == Firewalld { // firewalld's last rule rejects everything
			list = &strict
		}
		if !slices.Contains(*list, f) {
			*list = append(*list, f)
		}
	}
	if len(strict) > 0 {
		return strict
	}
	return lenient
}

// identifyFilter identifies the manager of a base chain by the other chains in its table.
func identifyFilter(base chain, chains []chain) Filter {
	has := func(name string) bool {
		return slices.ContainsFunc(chains, func(c chain) bool {
			return c.name == name && c.table == base.table && c.family == base.family && c.legacy == base.legacy
		})
	}
	switch {
	case base.table == "firewalld":
		return Filter{Manager: Firewalld}
	case base.family != "ip" || base.table != "filter" || base.name != "INPUT" && base.name != "FORWARD":
		return Filter{Manager: NFTables, Chain: base.family + " " + base.table + " " + base.name}
	case has("ufw-user-input"): // ufw's rules also override Docker's policy, and are persistent
		return Filter{Manager: UFW}
	case has("INPUT_ZONES"):
		return Filter{Manager: Firewalld}
	case base.hook == forwardHook && has("DOCKER-USER"):
		return Filter{Manager: Docker, Legacy: base.legacy}
	}
	return Filter{Manager: IPTables, Legacy: base.legacy}
}
