package packetfilter

import (
	"regexp"
	"slices"
	"strings"
)

// ParseIPTables returns the filters in the output of iptables-save. program is the command that
// changes them.
func ParseIPTables(program string, lines []string) []Filter {
	var filters []Filter
	chains := map[string][]rule{}
	table := ""
	for _, line := range lines {
		words := word.FindAllString(line, -1)
		switch {
		case strings.HasPrefix(line, "*"):
			table = line[1:]
		case table != "filter" || len(words) < 2:
		case strings.HasPrefix(line, ":"): // all chains are declared before the first rule
			name := words[0][1:]
			chains[name] = nil
			if name == "INPUT" || name == "FORWARD" {
				filters = append(filters, Filter{Program: program, Table: table, Chain: name, Forward: name == "FORWARD", drops: words[1] == "DROP", chains: chains})
			}
		case words[0] == "-A":
			r := parseIPTablesRule(words[2:], chains)
			r.text = line
			r.position = len(chains[words[1]])
			chains[words[1]] = append(chains[words[1]], r)
		}
	}
	return filters
}

var word = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|\S+`)

var iptablesFields = map[string]field{
	"-s": source, "--src-range": source, "-d": destination, "--dst-range": destination, "-i": input, "-o": output,
	"-p": protocol, "--dport": port, "--dports": port, "--state": connection, "--ctstate": connection,
	"--dst-type": destinationType, "--pkt-type": always("unicast"),
	"--ctorigsrc": source, "--ctorigdst": original(destination), "--ctorigdstport": original(port),
	"--ctreplsrc": destination, "--ctreplsrcport": port, "--ctproto": protocol, "--ctdir": always("ORIGINAL"),
}

// plainModules have no effect beyond that of their options.
var plainModules = []string{"tcp", "udp", "multiport", "state", "conntrack", "addrtype", "iprange", "pkttype", "comment"}

// generalModules match properties of the client or of the moment, unless an option matches namesDestination.
var generalModules = []string{"tcp", "udp", "multiport", "set", "recent", "geoip", "mac", "mark", "connmark", "time", "limit", "hashlimit", "connlimit"}

var namesDestination = regexp.MustCompile(`\bdst\b|--rdest|daddr|dport|oif|-dst|"(fib|rt)"`)

// usualOptions hold for an arbitrary client.
var usualOptions = []string{"--limit", "--hashlimit-upto", "--connlimit-upto", "--set"}

// parameter matches the options that configure a module, and are no conditions.
var parameter = regexp.MustCompile(`^--(limit-burst|name|mask|rsource|seconds|hitcount|connlimit-(mask|saddr)|hashlimit-(burst|mode|name|.*mask|htable-.*))$`)

func parseIPTablesRule(words []string, chains map[string][]rule) rule {
	var r rule
	module := ""
	for len(words) > 0 {
		negated := words[0] == "!" && len(words) > 1
		if negated {
			words = words[1:]
		}

		option := words[0]
		end := 1
		for end < len(words) && words[end] != "!" && !strings.HasPrefix(words[end], "-") {
			end++
		}
		value := strings.Join(words[1:end], " ")
		words = words[end:]

		var c condition
		switch f, known := iptablesFields[option]; {
		case option == "-j" || option == "-g": // the remaining options belong to the target
			r.setTarget(option, value, chains)
			return r
		case option == "-m":
			module = value
			if !slices.Contains(plainModules, module) && !slices.Contains(generalModules, module) {
				r.addUnknown(false, true)
			}
			continue
		case option == "--comment", parameter.MatchString(option):
			continue
		case option == "--tcp-flags":
			c = tcpFlags(value)
		case known:
			values := strings.Split(strings.ReplaceAll(value, ":", "-"), ",")
			c = f.oneOf(values...)
			r.record(option, values)
		default:
			isGeneral := slices.Contains(generalModules, module) && !namesDestination.MatchString(option+" "+value)
			r.addUnknown(isGeneral, slices.Contains(usualOptions, option) == negated)
			continue
		}
		if negated {
			c = c.negated()
		}
		r.conditions = append(r.conditions, c)
	}
	return r
}

// record notes the addresses and ports that an option of iptables or a field of nft names.
func (r *rule) record(name string, values []string) {
	switch name {
	case "-s", "--src-range", "--ctorigsrc", "saddr", "ip saddr":
		r.sources = append(r.sources, values...)
	case "-d", "--dst-range", "daddr":
		r.destinations = append(r.destinations, values...)
	case "--dport", "--dports", "dport":
		r.ports = values
	}
}

// tcpFlags evaluates "MASK SET" for a SYN packet.
func tcpFlags(value string) condition {
	mask, set, _ := strings.Cut(value, " ")
	have := "NONE"
	if strings.Contains(mask, "SYN") {
		have = "SYN"
	}
	return func(Packet) match { return matchIf(set == have) }
}

func (r *rule) setTarget(option, target string, chains map[string][]rule) {
	_, isChain := chains[target]
	r.target = target
	switch {
	case option == "-g":
		r.action = goTo
	case isChain:
		r.action = jump
	case target == "ACCEPT":
		r.action = accept
	case target == "DROP" || target == "REJECT":
		r.action = drop
	case target == "RETURN":
		r.action = leave
	case target == "NFQUEUE":
		r.delegate()
	}
}
