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
			chains[words[1]] = append(chains[words[1]], parseIPTablesRule(words[2:], chains))
		}
	}
	return filters
}

var word = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|\S+`)

var iptablesFields = map[string]field{
	"-s": source, "--src-range": source, "-d": destination, "--dst-range": destination, "-i": input, "-o": output,
	"-p": protocol, "--dport": port, "--dports": port, "--state": connection, "--ctstate": connection,
	"--dst-type": destinationType, "--pkt-type": always("unicast"),
}

// plainModules have no effect beyond that of their options.
var plainModules = []string{"tcp", "udp", "multiport", "state", "conntrack", "addrtype", "iprange", "pkttype", "comment"}

func parseIPTablesRule(words []string, chains map[string][]rule) rule {
	var r rule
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

		c := condition(unknown)
		switch f, known := iptablesFields[option]; {
		case option == "-j" || option == "-g": // the remaining options belong to the target
			r.setTarget(option, value, chains)
			return r
		case option == "--comment", option == "-m" && slices.Contains(plainModules, value):
			continue
		case option == "--tcp-flags":
			c = tcpFlags(value)
		case known:
			values := strings.Split(strings.ReplaceAll(value, ":", "-"), ",")
			c = f.oneOf(values...)
			if strings.HasPrefix(option, "--dport") {
				r.ports = singlePorts(values)
			}
		}
		if negated {
			c = c.negated()
		}
		r.conditions = append(r.conditions, c)
	}
	return r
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
	case target == "NFQUEUE": // a program decides
		r.action = accept
		r.conditions = append(r.conditions, unknown)
	}
}
