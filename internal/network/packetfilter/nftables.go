package packetfilter

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// nftListing is the output of "nft --json list table"; see libnftables-json(5).
type nftListing struct {
	Nftables []struct {
		Table *struct {
			Family, Name string
			Flags        any // a string or a list
		}
		Chain *struct{ Name, Type, Hook, Policy string }
		Set   *struct {
			Name string
			Elem []any
		}
		Rule *struct {
			Chain  string
			Handle int
			Expr   []map[string]any
		}
	}
}

// ParseNFTables returns the filters in the output of "nft --json list table" for a table of the
// family ip or inet.
func ParseNFTables(text string) ([]Filter, error) {
	var listing nftListing
	if err := json.Unmarshal([]byte(text), &listing); err != nil {
		return nil, fmt.Errorf("decode nftables rules: %w", err)
	}

	var filters []Filter
	var table string
	chains := map[string][]rule{}
	sets := nftSets{}
	for _, item := range listing.Nftables {
		switch c := item.Chain; {
		case item.Table != nil && strings.Contains(fmt.Sprint(item.Table.Flags), "dormant"):
			return nil, nil
		case item.Table != nil:
			table = item.Table.Family + " " + item.Table.Name
		case item.Set != nil:
			sets["@"+item.Set.Name] = item.Set.Elem
		case c != nil && c.Type == "filter" && (c.Hook == "input" || c.Hook == "forward"):
			filters = append(filters, Filter{Program: "nft", Table: table, Chain: c.Name, Forward: c.Hook == "forward", drops: c.Policy == "drop", chains: chains})
		}
	}

	counts := map[string]int{}
	for _, item := range listing.Nftables {
		listed := item.Rule
		if listed == nil {
			continue
		}

		for _, r := range sets.parseRule(listed.Expr) {
			r.text = fmt.Sprintf("%s %s handle %d", table, listed.Chain, listed.Handle)
			r.position = counts[listed.Chain]
			chains[listed.Chain] = append(chains[listed.Chain], r)
		}
		counts[listed.Chain]++
	}
	return filters, nil
}

// nftSets holds the elements of a table's named sets, by "@NAME".
type nftSets map[string][]any

// parseRule returns several rules for one that has a verdict map.
func (sets nftSets) parseRule(statements []map[string]any) []rule {
	var r rule
	for _, statement := range statements {
		for kind, body := range statement { // there is only one
			switch kind {
			case "counter", "log":
			case "match":
				operator, _ := member(body, "op").(string)
				sets.addCondition(&r, member(body, "left"), operator, member(body, "right"))
			case "vmap":
				return sets.expandMap(r, member(body, "key"), member(body, "data"))
			case "queue", "xt": // a program or an iptables extension may accept the packet
				return []rule{r.mayAccept()}
			default:
				if !r.setVerdict(kind, body) {
					text := encode(body)
					r.addUnknown(!namesDestination.MatchString(text), strings.Contains(text, `"inv":true`))
				}
			}
		}
	}
	return []rule{r}
}

func (r rule) mayAccept() rule {
	r.delegate()
	return r
}

func encode(e any) string {
	text, _ := json.Marshal(e) // it was decoded from JSON
	return string(text)
}

func (sets nftSets) expandMap(base rule, key, data any) []rule {
	entries, ok := member(data, "set").([]any)
	if !ok { // a named map
		return []rule{base.mayAccept()}
	}

	var rules []rule
	for _, entry := range entries {
		pair, _ := entry.([]any)
		if len(pair) != 2 {
			return []rule{base.mayAccept()}
		}

		r := base
		r.conditions = slices.Clone(base.conditions)
		r.sources = slices.Clone(base.sources)
		r.destinations = slices.Clone(base.destinations)
		sets.addCondition(&r, key, "==", pair[0])
		verdict, _ := pair[1].(map[string]any)
		for kind, body := range verdict {
			r.setVerdict(kind, body)
		}
		rules = append(rules, r)
	}
	return rules
}

// setVerdict reports whether the statement is a verdict.
func (r *rule) setVerdict(kind string, body any) bool {
	a, ok := map[string]action{"accept": accept, "drop": drop, "reject": drop, "return": leave, "jump": jump, "goto": goTo, "continue": proceed}[kind]
	if ok {
		r.action = a
		r.target, _ = member(body, "target").(string)
	}
	return ok
}

var nftFields = map[string]field{
	"ip saddr": source, "ip daddr": destination, "ip protocol": protocol, "meta l4proto": protocol,
	"meta iif": input, "meta iifname": input, "meta oif": output, "meta oifname": output,
	"tcp dport": port, "udp dport": port, "th dport": port, "ct state": connection, "ct status": connection,
	"meta nfproto": always("ipv4"), "meta protocol": always("ip"), "ct direction": always("original"), "ct protocol": protocol,
	"ct ip saddr": source, "ct ip daddr": original(destination), "ct proto-dst": original(port),
}

func (sets nftSets) addCondition(r *rule, left any, operator string, right any) {
	left, operator, right = simplifyFlagTest(left, operator, right)
	header, name := nftExpression(left)
	if !slices.Contains([]string{"", "meta", "ct", "ip", "th", "ether"}, header) { // it implies its protocol
		r.conditions = append(r.conditions, field(protocol).oneOf(header))
	}

	f, known := nftFields[header+" "+name]
	values, simple := sets.values(right)
	isReply := member(member(left, "ct"), "dir") == "reply"
	negated := operator == "!=" || operator == "!"
	isEquality := negated || operator == "==" || operator == "in"
	if !known || !simple || isReply || !isEquality {
		r.addUnknown(!isReply && !namesDestination.MatchString(encode(left)), !negated)
		return
	}

	c := f.oneOf(values...)
	if negated {
		c = c.negated()
	}
	r.conditions = append(r.conditions, c)
	r.record(name, values)
}

// simplifyFlagTest rewrites a comparison such as "ct status & dnat == 0" as "ct status != dnat".
func simplifyFlagTest(left any, operator string, right any) (any, string, any) {
	operands, _ := member(left, "&").([]any)
	if len(operands) != 2 || member(operands[0], "ct") == nil {
		return left, operator, right
	}

	flag, isSingle := operands[1].(string)
	opposite, isEquality := map[string]string{"==": "!=", "!=": "=="}[operator]
	switch {
	case !isSingle || !isEquality:
	case right == flag:
		return operands[0], operator, flag
	case right == 0.0:
		return operands[0], opposite, flag
	}
	return left, operator, right
}

// nftExpression returns the two words of an expression such as "tcp dport" or "ct state". They are
// empty for a compound expression.
func nftExpression(e any) (header, name string) {
	for _, header := range []string{"meta", "ct"} {
		if name, ok := member(member(e, header), "key").(string); ok {
			return header, name
		}
	}

	payload := member(e, "payload")
	header, _ = member(payload, "protocol").(string)
	name, _ = member(payload, "field").(string)
	return header, name
}

// values flattens the right side of a comparison into the syntax of fields. It returns false for an
// expression that has no such form.
func (sets nftSets) values(e any) ([]string, bool) {
	switch e := e.(type) {
	case float64:
		return []string{fmt.Sprint(e)}, true
	case string:
		if elements, ok := sets[e]; ok {
			return sets.values(elements)
		}
		return []string{e}, !strings.HasPrefix(e, "@")
	case []any:
		var all []string
		for _, element := range e {
			values, ok := sets.values(element)
			if !ok {
				return nil, false
			}
			all = append(all, values...)
		}
		return all, true
	}

	if prefix := member(e, "prefix"); prefix != nil {
		return []string{fmt.Sprintf("%v/%v", member(prefix, "addr"), member(prefix, "len"))}, true
	}
	if ends, _ := member(e, "range").([]any); len(ends) == 2 {
		return []string{fmt.Sprintf("%v-%v", ends[0], ends[1])}, true
	}
	for _, inner := range []any{member(e, "set"), member(member(e, "elem"), "val")} {
		if inner != nil {
			return sets.values(inner)
		}
	}
	return nil, false
}

// member returns a member of a JSON object, or nil.
func member(object any, name string) any {
	members, _ := object.(map[string]any)
	return members[name]
}
