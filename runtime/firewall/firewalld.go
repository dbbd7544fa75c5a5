package firewall

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"regexp"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// restrictiveZone matches the chains of firewalld's predefined zones that reject by default. Only
// zones that are in use have chains.
var restrictiveZone = regexp.MustCompile(`^filter_IN_(public|external|dmz|work|home|internal|block|drop|FedoraServer)_allow$`)

// ClosedByFirewalld returns those of the given TCP ports that firewalld definitely blocks for other
// hosts. A port is blocked if a restrictive zone is in use and no firewalld rule mentions the port.
// A probe from a Pod address cannot detect a blocked port, because Pods are in the trusted zone.
func ClosedByFirewalld(ports ...uint16) ([]uint16, error) {
	conn, err := nftables.New()
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	chains, err := conn.ListChainsOfTableFamily(nftables.TableFamilyINet)
	if err != nil {
		return nil, fmt.Errorf("list nftables chains: %w", err)
	}
	chains = slices.DeleteFunc(chains, func(c *nftables.Chain) bool { return c.Table.Name != "firewalld" || !allowChain.MatchString(c.Name) })
	if !slices.ContainsFunc(chains, func(c *nftables.Chain) bool { return restrictiveZone.MatchString(c.Name) }) {
		return nil, nil
	}
	closed := slices.Clone(ports)
	for _, c := range chains {
		rules, err := conn.GetRules(c.Table, c)
		if err != nil {
			return nil, fmt.Errorf("read chain %s: %w", c.Name, err)
		}
		for _, r := range rules {
			closed = slices.DeleteFunc(closed, func(port uint16) bool { return mentionsPort(r.Exprs, port) })
		}
	}
	return closed, nil
}

// allowChain matches the chains that hold the ports, services and rich rules of zones and policies.
var allowChain = regexp.MustCompile(`^filter_IN_.*_(allow|pre|post)$`)

// mentionsPort reports whether a rule compares the destination port and may match the given port.
func mentionsPort(rule []expr.Any, port uint16) bool {
	i := slices.IndexFunc(rule, func(e expr.Any) bool {
		p, ok := e.(*expr.Payload)
		return ok && p.Base == expr.PayloadBaseTransportHeader && p.Offset == 2 && p.Len == 2
	})
	if i < 0 {
		return false
	}
	want := binary.BigEndian.AppendUint16(nil, port)
	for _, e := range rule[i+1:] {
		switch e := e.(type) {
		case *expr.Cmp:
			order := bytes.Compare(want, e.Data)
			if e.Op == expr.CmpOpEq && order != 0 || e.Op == expr.CmpOpGte && order < 0 || e.Op == expr.CmpOpLte && order > 0 {
				return false
			}
		case *expr.Range:
			return bytes.Compare(e.FromData, want) <= 0 && bytes.Compare(want, e.ToData) <= 0
		default: // the comparison has ended, or it uses a set
			return true
		}
	}
	return true
}
