package firewall

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// A Packet is the first packet of a TCP connection that this host forwards without translating it.
// Its ports are unspecified.
type Packet struct {
	In, Out  string // interfaces
	From, To netip.Addr
}

// RejectedByFirewalld reports whether firewalld definitely refuses to forward any of the packets.
// It traces them through firewalld's nftables rules, because the names and the order of the chains
// differ between versions of firewalld.
func RejectedByFirewalld(packets []Packet) (bool, error) {
	if len(packets) == 0 {
		return false, nil
	}
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return false, fmt.Errorf("open nftables: %w", err)
	}
	defer func() { _ = conn.CloseLasting() }() // only read from
	t := tracer{conn: conn, table: &nftables.Table{Name: "firewalld", Family: nftables.TableFamilyINet}}
	const base = "filter_FORWARD"
	tables, err := conn.ListTablesOfFamily(t.table.Family)
	if err != nil {
		return false, fmt.Errorf("list nftables tables: %w", err)
	}
	if !slices.ContainsFunc(tables, func(other *nftables.Table) bool { return other.Name == t.table.Name }) {
		return false, nil
	}
	for _, t.packet = range slices.Compact(slices.Clone(packets)) {
		if t.chain(base, 0) == rejected {
			return t.err == nil, t.err
		}
	}
	return false, t.err
}

// An outcome is the result of a chain for a packet.
type outcome int

const (
	undecided outcome = iota // the calling chain continues
	mayPass
	rejected
)

// A match is the result of a rule's conditions.
type match int

const (
	matches match = iota
	mayMatch
	differs
)

// maxJumps is the kernel's limit on nested chains.
const maxJumps = 16

// A tracer follows one packet through the chains of a table. It errs on the side of mayPass.
type tracer struct {
	conn   *nftables.Conn
	table  *nftables.Table
	packet Packet
	err    error
}

func (t *tracer) chain(name string, depth int) outcome {
	rules, err := t.conn.GetRules(t.table, &nftables.Chain{Name: name})
	if err != nil {
		t.err = errors.Join(t.err, fmt.Errorf("read chain %s: %w", name, err))
	}
	if err != nil || depth > maxJumps {
		return mayPass
	}
	for _, r := range rules {
		m, verdict := t.rule(r.Exprs)
		if m == differs || verdict == nil {
			continue
		}
		var result outcome
		switch verdict.Kind {
		case expr.VerdictAccept:
			result = mayPass
		case expr.VerdictDrop:
			result = rejected
		case expr.VerdictJump, expr.VerdictGoto:
			result = t.chain(verdict.Chain, depth+1)
		case expr.VerdictReturn:
		default:
			return mayPass
		}
		leaves := verdict.Kind == expr.VerdictGoto || verdict.Kind == expr.VerdictReturn
		switch {
		case result == mayPass, m == mayMatch && result == undecided && leaves:
			return mayPass
		case m == matches && (result == rejected || leaves):
			return result
		}
	}
	return undecided
}

// rule evaluates a rule's conditions and returns its verdict, or nil if it has none.
func (t *tracer) rule(exprs []expr.Any) (match, *expr.Verdict) {
	result := matches
	var value []byte // loaded for the next comparison; nil if unknown
	test := func(known, ok bool) {
		if !known {
			result = max(result, mayMatch)
		} else if !ok {
			result = differs
		}
		value = nil
	}
	for _, e := range exprs {
		switch e := e.(type) {
		case *expr.Meta, *expr.Payload, *expr.Ct:
			value = t.packet.load(e)
		case *expr.Bitwise:
			if len(value) != len(e.Mask) || len(value) != len(e.Xor) {
				value = nil
			}
			for i := range value {
				value[i] = value[i]&e.Mask[i] ^ e.Xor[i]
			}
		case *expr.Cmp:
			known := len(value) >= len(e.Data) && (e.Op == expr.CmpOpEq || e.Op == expr.CmpOpNeq)
			test(known, bytes.HasPrefix(value, e.Data) == (e.Op == expr.CmpOpEq))
		case *expr.Lookup:
			if e.IsDestRegSet { // a map, whose values may be verdicts
				return max(result, mayMatch), &expr.Verdict{Kind: expr.VerdictAccept}
			}
			found, known := t.inSet(e.SetName, value)
			test(known, found != e.Invert)
		case *expr.Verdict:
			return result, e
		case *expr.Reject:
			return result, &expr.Verdict{Kind: expr.VerdictDrop}
		case *expr.Counter, *expr.Log:
		default:
			test(false, false)
		}
		if result == differs {
			break
		}
	}
	return result, nil
}

// inSet reports whether a set contains key. known is false for a set of ranges or concatenations.
func (t *tracer) inSet(name string, key []byte) (found, known bool) {
	if key == nil {
		return false, false
	}
	set, err := t.conn.GetSetByName(t.table, name)
	if err != nil || set.Interval {
		return false, false
	}
	elements, err := t.conn.GetSetElements(set)
	if err != nil || len(elements) > 0 && len(elements[0].Key) != len(key) {
		return false, false
	}
	return slices.ContainsFunc(elements, func(e nftables.SetElement) bool { return bytes.Equal(e.Key, key) }), true
}

// load returns the value that an expression reads from the packet, or nil if it is unknown.
func (p Packet) load(e expr.Any) []byte {
	link := func(name string) []byte { return append([]byte(name), make([]byte, unix.IFNAMSIZ-len(name))...) }
	switch e := e.(type) {
	case *expr.Meta:
		return map[expr.MetaKey][]byte{
			expr.MetaKeyIIFNAME: link(p.In), expr.MetaKeyOIFNAME: link(p.Out),
			expr.MetaKeyNFPROTO: {unix.NFPROTO_IPV4}, expr.MetaKeyL4PROTO: {unix.IPPROTO_TCP},
		}[e.Key]
	case *expr.Ct:
		return map[expr.CtKey][]byte{
			expr.CtKeySTATE: binaryutil.NativeEndian.PutUint32(expr.CtStateBitNEW), expr.CtKeySTATUS: make([]byte, 4),
		}[e.Key]
	case *expr.Payload:
		const start = 12 // of the addresses in the IPv4 header
		addrs := append(p.From.AsSlice(), p.To.AsSlice()...)
		if e.Base == expr.PayloadBaseNetworkHeader && e.Offset >= start && int(e.Offset+e.Len) <= start+len(addrs) {
			return addrs[e.Offset-start:][:e.Len]
		}
	}
	return nil
}
