package compose

import (
	"cmp"
	"slices"
	"strings"
)

// Limits of a Traefik rule.
const (
	maxRuleLength = 8192
	maxMatches    = 256
)

// parseTraefikRule returns the alternatives that a rule matches. It reports false unless the rule
// only combines Host, Path and PathPrefix with && and ||, and each alternative has a host.
func parseTraefikRule(rule string) ([]match, bool) {
	if len(rule) > maxRuleLength {
		return nil, false
	}
	p := ruleParser{rest: rule}
	matches := p.or()
	if p.failed || strings.TrimSpace(p.rest) != "" || slices.ContainsFunc(matches, func(m match) bool { return m.host == "" }) {
		return nil, false
	}
	return matches, true
}

type ruleParser struct {
	rest   string
	failed bool
}

func (p *ruleParser) accept(token string) (ok bool) {
	p.rest, ok = strings.CutPrefix(strings.TrimSpace(p.rest), token)
	return ok && !p.failed
}

func (p *ruleParser) require(ok bool) { p.failed = p.failed || !ok }

func (p *ruleParser) or() []match {
	matches := p.and()
	for p.accept("||") {
		for _, m := range p.and() {
			if !slices.Contains(matches, m) {
				matches = append(matches, m)
			}
		}
		p.require(len(matches) <= maxMatches)
	}
	return matches
}

func (p *ruleParser) and() []match {
	matches := p.term()
	for p.accept("&&") {
		right := p.term()
		p.require(len(matches)*len(right) <= maxMatches)
		if p.failed {
			return nil
		}
		var product []match
		for _, a := range matches {
			for _, b := range right {
				p.require((a.host == "" || b.host == "") && (a.path == "" || b.path == ""))
				product = append(product, match{host: cmp.Or(a.host, b.host), path: cmp.Or(a.path, b.path), exact: a.exact || b.exact})
			}
		}
		matches = product
	}
	return matches
}

func (p *ruleParser) term() (matches []match) {
	switch {
	case p.accept("("):
		matches = p.or()
	case p.accept("Host("):
		for _, host := range p.arguments() {
			host = strings.ToLower(host)
			p.require(hostAliasName().MatchString(host))
			matches = append(matches, match{host: host})
		}
	default:
		exact := p.accept("Path(")
		p.require(exact || p.accept("PathPrefix("))
		for _, path := range p.arguments() {
			p.require(strings.HasPrefix(path, "/") && !strings.ContainsAny(path, "{}")) // braces hold patterns
			matches = append(matches, match{path: path, exact: exact})
		}
	}
	p.require(p.accept(")"))
	return matches
}

// arguments parses a list of quoted strings.
func (p *ruleParser) arguments() (list []string) {
	for more := true; more; more = p.accept(",") {
		quote := "`"
		if !p.accept(quote) {
			quote = `"`
			p.require(p.accept(quote))
		}
		text, rest, closed := strings.Cut(p.rest, quote)
		p.require(closed && len(list) < maxMatches)
		list = append(list, text)
		p.rest = rest
	}
	return list
}
