package packetfilter

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

// The names of iptables chains.
const (
	// DockerUser holds the owner's rules for Docker's published ports.
	DockerUser = "DOCKER-USER"
	// SkeinForward accepts the traffic of Pods and nodes, and SkeinVisitors that of other machines.
	SkeinForward  = "SKEIN-FORWARD"
	SkeinVisitors = "SKEIN-VISITORS"
)

// DockerTable is the table of Docker's nftables backend.
const DockerTable = "ip docker-bridges"

// A Dump is the output of iptables-save.
type Dump struct {
	Program string // the command that changes the rules, such as iptables-legacy
	Lines   []string
}

// Filters parses the dump.
func (d Dump) Filters() []Filter { return ParseIPTables(d.Program, d.Lines) }

// Table returns the chains and the rules of a table.
func (d Dump) Table(name string) []string {
	start := slices.Index(d.Lines, "*"+name)
	if start < 0 {
		return nil
	}
	lines := d.Lines[start+1:]
	if end := slices.Index(lines, "COMMIT"); end >= 0 {
		return lines[:end]
	}
	return lines
}

var dockerBridge = regexp.MustCompile(`^-A (?:FORWARD -o (\S+) -j DOCKER$|DOCKER(?:-BRIDGE|-INTERNAL|-ISOLATION-STAGE-[12]) (?:! -s \S+ |! -i \S+ )*-o (\S+) )`)

// DockerBridges returns the sorted names of the bridges for which Docker has rules.
func (d Dump) DockerBridges() []string {
	var bridges []string
	for _, line := range d.Table("filter") {
		if m := dockerBridge.FindStringSubmatch(line); m != nil {
			bridges = append(bridges, m[1]+m[2])
		}
	}
	slices.Sort(bridges)
	return slices.Compact(bridges)
}

// TranslatesTo reports whether a rule forwards a port to an address.
func (d Dump) TranslatesTo(addr netip.Addr) bool {
	return slices.ContainsFunc(d.Table("nat"), func(line string) bool { return strings.Contains(line, " --to-destination "+addr.String()+":") })
}

// Bypasses returns the rules that accept all traffic from or to Pods, as version 0.7.0 added or advised
// them. Visitors then pass none of the owner's rules that follow.
func (d Dump) Bypasses(pods netip.Prefix) []string {
	var found []string
	for _, chain := range []string{DockerUser, "ufw-user-forward", "FORWARD"} {
		for _, side := range []string{"-s", "-d"} {
			if line := fmt.Sprintf("-A %s %s %s -j ACCEPT", chain, side, pods); slices.Contains(d.Table("filter"), line) {
				found = append(found, line)
			}
		}
	}
	return found
}

// Find returns the path of a program of the system, or "". The PATH of a cron job lacks /usr/sbin.
func Find(program string) string {
	for _, name := range []string{program, "/usr/sbin/" + program, "/sbin/" + program} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// Run runs a program of the system in the calling thread's network namespace, and returns its output.
func Run(ctx context.Context, input, program string, args ...string) (string, error) {
	path := Find(program)
	if path == "" {
		return "", fmt.Errorf("%s is not installed", program)
	}

	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && len(exit.Stderr) > 0 {
		message, _, _ := bytes.Cut(exit.Stderr, []byte("\n"))
		return "", fmt.Errorf("%s: %s", program, message)
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w", program, err)
	}
	return string(out), nil
}

// ReadIPTables returns the rules of the default variant of iptables, and then those of the other variant
// if it has any. program is iptables or ip6tables. The result is empty if the program is not installed.
func ReadIPTables(ctx context.Context, program string) ([]Dump, error) {
	if Find(program+"-save") == "" {
		return nil, nil
	}
	version, err := Run(ctx, "", program, "--version")
	if err != nil {
		return nil, err
	}

	programs := []string{program}
	switch {
	case !strings.Contains(version, "nf_tables"):
		programs = append(programs, program+"-nft")
	case HasLegacyFilter(program):
		programs = append(programs, program+"-legacy")
	}

	var dumps []Dump
	for i, name := range programs {
		if Find(name+"-save") == "" {
			continue
		}
		out, err := Run(ctx, "", name+"-save")
		if err != nil {
			return nil, err
		}

		d := Dump{Program: name, Lines: strings.Split(out, "\n")}
		if slices.ContainsFunc(d.Lines, incompatible.MatchString) {
			return nil, fmt.Errorf("%s cannot list the table filter, which another program has changed", name)
		}
		if i == 0 || len(d.Table("filter")) > 0 {
			dumps = append(dumps, d)
		}
	}
	return dumps, nil
}

var incompatible = regexp.MustCompile("^# Table .filter' (is incompatible|contains incompatible)")

// HasLegacyFilter reports whether the legacy table "filter" of iptables or ip6tables is loaded.
func HasLegacyFilter(program string) bool {
	file := "/proc/thread-self/net/" + strings.TrimSuffix(program, "tables") + "_tables_names"
	names, _ := os.ReadFile(file) // it exists only while the module is loaded
	return slices.Contains(strings.Fields(string(names)), "filter")
}

// ReadNFTables returns the IPv4 filters in nftables, except those of skein and of iptables. The result is
// empty if nft is not installed.
func ReadNFTables(ctx context.Context) ([]Filter, error) {
	if Find("nft") == "" {
		return nil, nil
	}
	tables, err := Run(ctx, "", "nft", "list", "tables")
	if err != nil {
		return nil, err
	}

	var all []Filter
	for line := range strings.Lines(tables) {
		var family, name string
		_, _ = fmt.Sscanf(line, "table %s %s", &family, &name) // both stay empty for any other line
		isOwn := name == "skein" || strings.HasPrefix(name, "skein-")
		isIPv4 := family == "ip" || family == "inet"
		if isOwn || !isIPv4 {
			continue
		}

		text, err := Run(ctx, "", "nft", "--json", "list", "table", family, name)
		if err != nil {
			return nil, err
		}
		filters, err := ParseNFTables(text)
		ofIPTables := family == "ip" && slices.Contains([]string{"filter", "nat", "mangle", "raw", "security"}, name)
		if err != nil && !ofIPTables { // old versions print invalid JSON for the rules of iptables
			return nil, fmt.Errorf("table %s %s: %w", family, name, err)
		}
		all = append(all, filters...)
	}

	if Find("iptables-save") == "" {
		return all, nil
	}
	return slices.DeleteFunc(all, func(f Filter) bool {
		isBuiltIn := f.Chain == "INPUT" || f.Chain == "FORWARD"
		return isBuiltIn && slices.Contains([]string{"ip filter", "ip mangle", "ip security"}, f.Table)
	}), nil
}

// An Entrance is an interface at which other machines arrive.
type Entrance struct {
	Link    string
	Address netip.Addr
}

var internalLink = regexp.MustCompile(`^(lo$|sk-|veth|docker\d|br-[0-9a-f]{12}$)`)

// Entrances returns the host's interfaces that have an IPv4 address, except those of containers. The
// first is that of the default route, if there is one. dumps identify the bridges that Docker's users have named.
func Entrances(dumps []Dump) ([]Entrance, error) {
	var bridges []string
	for _, d := range dumps {
		bridges = append(bridges, d.DockerBridges()...)
	}

	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list network interfaces: %w", err)
	}
	routes, _ := os.ReadFile("/proc/thread-self/net/route") // it only decides the order

	var found []Entrance
	for _, link := range interfaces {
		if internalLink.MatchString(link.Name) || slices.Contains(bridges, link.Name) {
			continue
		}
		addresses, err := link.Addrs()
		if err != nil {
			return nil, fmt.Errorf("list the addresses of %s: %w", link.Name, err)
		}

		for _, address := range addresses {
			prefix, err := netip.ParsePrefix(address.String())
			if err == nil && prefix.Addr().Is4() && prefix.Addr().IsGlobalUnicast() {
				found = append(found, Entrance{Link: link.Name, Address: prefix.Addr()})
			}
		}
	}

	isUplink := func(e Entrance) bool { return bytes.Contains(routes, []byte("\n"+e.Link+"\t00000000\t")) }
	if i := slices.IndexFunc(found, isUplink); i > 0 {
		found[0], found[i] = found[i], found[0]
	}
	return found, nil
}

// PodLink is like the name of a Pod's interface.
const PodLink = "sk-p0"

// Visit returns the first packet of a connection to a published port, after its translation to a port
// of a container or a Pod.
func (e Entrance) Visit(from netip.Prefix, protocol string, published uint16, link string, to netip.Prefix, target uint16) Packet {
	return Packet{
		Forwarded: true, In: e.Link, Out: link, From: from, To: to, Protocol: protocol, Port: target,
		Translated: true, Original: netip.AddrPortFrom(e.Address, published),
	}
}

// Connect returns the first packet of a connection from an arbitrary client to a socket of the host.
func (e Entrance) Connect(protocol string, port uint16) Packet {
	return Packet{In: e.Link, From: Anywhere, To: netip.PrefixFrom(e.Address, e.Address.BitLen()), Protocol: protocol, Port: port}
}
