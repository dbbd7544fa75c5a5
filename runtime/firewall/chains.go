package firewall

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/network/packetfilter"
)

// Chains describes skein's two chains in the iptables table "filter".
//
// SKEIN-FORWARD is first in FORWARD, and accepts the traffic of Pods and nodes. The rest is from
// visitors: connections from other machines that this node has translated to a Pod's address. They
// pass the owner's rules. SKEIN-VISITORS then accepts them before the firewall's default applies, as
// Docker does.
type Chains struct {
	Pods   netip.Prefix
	Closed []Port // SKEIN-VISITORS drops the visitors of these published ports
}

// A Port is a published port.
type Port struct {
	Protocol string `json:"protocol"` // tcp or udp
	Number   uint16 `json:"port"`
}

func (p Port) String() string { return fmt.Sprintf("%d/%s", p.Number, p.Protocol) }

var ownChains = []string{packetfilter.SkeinForward, packetfilter.SkeinVisitors}

// isJump reports whether a line of a dump is a rule of FORWARD that jumps to one of the chains.
func isJump(line string, chains ...string) bool {
	return strings.HasPrefix(line, "-A FORWARD ") && slices.Contains(chains, line[strings.LastIndex(line, " ")+1:])
}

// chainOf returns the chain that a line of a dump declares or extends.
func chainOf(line string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(line, ":"), "-A "), " ")
	return name
}

func rulesOf(table []string, chain string) []string {
	return slices.DeleteFunc(slices.Clone(table), func(line string) bool { return !strings.HasPrefix(line, "-A "+chain+" ") })
}

func hasChain(table []string, chain string) bool {
	return slices.ContainsFunc(table, func(line string) bool { return strings.HasPrefix(line, ":"+chain+" ") })
}

func filterDump(program string, table []string) packetfilter.Dump {
	return packetfilter.Dump{Program: program, Lines: slices.Concat([]string{"*filter"}, table, []string{"COMMIT"})}
}

// WithoutChains returns the table "filter" of a dump as it is without skein's chains.
func WithoutChains(d packetfilter.Dump) packetfilter.Dump {
	isOwn := func(line string) bool { return slices.Contains(ownChains, chainOf(line)) || isJump(line, ownChains...) }
	return filterDump(d.Program, slices.DeleteFunc(slices.Clone(d.Table("filter")), isOwn))
}

// AddTo returns the table "filter" of a dump as it should be. A table that filters no forwarded packets
// gets no chains.
func (c Chains) AddTo(d packetfilter.Dump) packetfilter.Dump {
	d = WithoutChains(d)
	table := d.Table("filter")
	forward := rulesOf(table, "FORWARD")
	dropsByDefault := slices.ContainsFunc(table, func(line string) bool { return strings.HasPrefix(line, ":FORWARD DROP") })
	filters := len(forward) > 0 || dropsByDefault || hasChain(table, packetfilter.DockerUser)
	if !filters && len(c.Closed) == 0 {
		return d
	}

	end := len(forward)
	for _, f := range d.Filters() {
		if position, ok := f.DefaultPosition(); ok && f.Forward {
			end = position
		}
	}
	forward = slices.Insert(forward, end, fmt.Sprintf("-A FORWARD -d %s -j %s", c.Pods, packetfilter.SkeinVisitors))
	forward = slices.Insert(forward, 0, "-A FORWARD -j "+packetfilter.SkeinForward)

	var declarations []string
	if !hasChain(table, "FORWARD") {
		declarations = append(declarations, ":FORWARD ACCEPT [0:0]")
	}
	for _, chain := range ownChains {
		declarations = append(declarations, ":"+chain+" - [0:0]")
	}
	others := slices.DeleteFunc(slices.Clone(table), func(line string) bool { return strings.HasPrefix(line, "-A FORWARD ") })
	return filterDump(d.Program, slices.Concat(declarations, others, forward, c.forwardRules(d), c.visitorRules()))
}

// forwardRules returns the rules of SKEIN-FORWARD, exactly as iptables-save prints them.
func (c Chains) forwardRules(d packetfilter.Dump) []string {
	var rules []string
	add := func(format string, args ...any) {
		rules = append(rules, "-A "+packetfilter.SkeinForward+" "+fmt.Sprintf(format, args...))
	}

	// Pods reach only the published ports of the containers that stay in Docker.
	for _, bridge := range d.DockerBridges() {
		add("-i sk-+ -o %s -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP", bridge)
	}
	add("-i sk-+ -j ACCEPT")
	add("-s %s -j ACCEPT", c.Pods)
	add("-d %s -m conntrack --ctorigsrc %[1]s -j ACCEPT", c.Pods)
	// skein's nftables table drops these packets unless they are replies, or come from a node.
	add("-d %s -m conntrack ! --ctstate DNAT -j ACCEPT", c.Pods)

	// The owner's rules also apply before Docker has started, and after it is removed.
	table := d.Table("filter")
	isAttached := slices.ContainsFunc(table, func(line string) bool { return isJump(line, packetfilter.DockerUser) })
	if hasChain(table, packetfilter.DockerUser) && !isAttached {
		add("-d %s -j %s", c.Pods, packetfilter.DockerUser)
	}
	return rules
}

func (c Chains) visitorRules() []string {
	const prefix = "-A " + packetfilter.SkeinVisitors
	var rules []string
	for _, port := range c.Closed {
		rules = append(rules, fmt.Sprintf("%s -p %s -m conntrack --ctorigdstport %d -j DROP", prefix, port.Protocol, port.Number))
	}
	return append(rules, prefix+" -j ACCEPT")
}

// Update changes skein's chains and the jumps to them from those of one dump to those of another, in
// one transaction. It reports whether they differed.
func Update(ctx context.Context, current, desired packetfilter.Dump) (bool, error) {
	commands := updateCommands(current.Table("filter"), desired.Table("filter"))
	if len(commands) == 0 {
		return false, nil
	}

	script := "*filter\n" + strings.Join(commands, "\n") + "\nCOMMIT\n"
	if _, err := packetfilter.Run(ctx, script, current.Program+"-restore", "-w", "5", "--noflush"); err != nil {
		return false, fmt.Errorf("change firewall rules: %w", err)
	}
	return true, nil
}

func updateCommands(current, desired []string) []string {
	differs := func(chain string) bool {
		return hasChain(current, chain) != hasChain(desired, chain) || !slices.Equal(rulesOf(current, chain), rulesOf(desired, chain))
	}
	jumpsDiffer := !slices.Equal(rulesOf(current, "FORWARD"), rulesOf(desired, "FORWARD"))
	if !jumpsDiffer && !slices.ContainsFunc(ownChains, differs) {
		return nil
	}

	var commands []string
	for _, chain := range ownChains {
		commands = append(commands, ":"+chain+" - [0:0]") // creates or flushes it
	}
	for _, line := range current {
		if isJump(line, ownChains...) {
			commands = append(commands, "-D"+strings.TrimPrefix(line, "-A"))
		}
	}
	for _, chain := range ownChains {
		commands = append(commands, rulesOf(desired, chain)...)
		if !hasChain(desired, chain) {
			commands = append(commands, "-X "+chain)
		}
	}

	// If another program has changed FORWARD since the dump, a position may be wrong until the next
	// update. The last rule is appended, so that it cannot precede a new rule of the owner.
	forward := rulesOf(desired, "FORWARD")
	for i, line := range forward {
		switch {
		case !isJump(line, ownChains...):
		case i == len(forward)-1:
			commands = append(commands, line)
		default:
			commands = append(commands, fmt.Sprintf("-I FORWARD %d %s", i+1, strings.TrimPrefix(line, "-A FORWARD ")))
		}
	}
	return commands
}

// Remove deletes all that skein has added to the firewall of the calling thread's network namespace.
func Remove(ctx context.Context) error {
	if err := errors.Join(OpenAPI(), CloseHostPorts(nil)); err != nil {
		return err
	}

	modern, errModern := nftablesChains("")
	legacy, errLegacy := legacyChains()
	if !slices.ContainsFunc(slices.Concat(modern, legacy), func(c chain) bool { return slices.Contains(ownChains, c.name) }) {
		return errors.Join(errModern, errLegacy)
	}

	dumps, err := packetfilter.ReadIPTables(ctx, "iptables")
	if err != nil {
		return fmt.Errorf("read firewall rules: %w", err)
	}
	for _, d := range dumps {
		if _, err := Update(ctx, d, WithoutChains(d)); err != nil {
			return err
		}
	}
	return nil
}
