package lab

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// ruleTable is the name of the lab's tables in the switch's namespace. A sender gets no error if
// the switch drops its frame.
const ruleTable = "skein_lab"

// Offsets in the IPv4 and TCP headers.
const (
	ipLength       = 2
	ipProtocol     = 9
	ipSource       = 12
	ipDestination  = 16
	tcpSource      = 0
	tcpDestination = 2
)

// A chain is a base chain with its rules.
type chain struct {
	name     string
	kind     nftables.ChainType
	hook     *nftables.ChainHook
	priority *nftables.ChainPriority
	rules    [][]expr.Any
}

func filterChain(name string, hook *nftables.ChainHook) chain {
	return chain{name: name, kind: nftables.ChainTypeFilter, hook: hook, priority: nftables.ChainPriorityFilter}
}

func (c *chain) add(parts ...[]expr.Any) { c.rules = append(c.rules, slices.Concat(parts...)) }

// setRules replaces the switch's rules with rules that match the lab's state, in one transaction.
func (l *Lab) setRules() error {
	ns, err := netns.GetFromPath(netnsPath(l.switchName()))
	if err != nil {
		return fmt.Errorf("open the switch: %w", err)
	}
	defer func() { _ = ns.Close() }()
	c, err := nftables.New(nftables.WithNetNSFd(int(ns)), nftables.WithSockOptions(largeBuffers))
	if err != nil {
		return fmt.Errorf("open nftables on the lab switch: %w", err)
	}
	replaceTable(c, nftables.TableFamilyBridge, l.bridgeChains())
	replaceTable(c, nftables.TableFamilyIPv4, l.natChains())
	if err := c.Flush(); err != nil {
		return fmt.Errorf("set nftables rules on the lab switch: %w", err)
	}
	return nil
}

// largeBuffers enlarges the socket's buffers to fit the transaction for a lab with maxNodes nodes,
// and the kernel's reply to each rule in it.
func largeBuffers(c *netlink.Conn) error {
	const size = 32 << 20
	return errors.Join(c.SetReadBuffer(size), c.SetWriteBuffer(size))
}

func replaceTable(c *nftables.Conn, family nftables.TableFamily, chains []chain) {
	table := &nftables.Table{Family: family, Name: ruleTable}
	c.AddTable(table) // so that DelTable cannot fail
	c.DelTable(table)
	for _, ch := range chains {
		if len(ch.rules) == 0 {
			continue
		}
		c.AddTable(table)
		added := c.AddChain(&nftables.Chain{Name: ch.name, Table: table, Type: ch.kind, Hooknum: ch.hook, Priority: ch.priority})
		for _, exprs := range ch.rules {
			c.AddRule(&nftables.Rule{Table: table, Chain: added, Exprs: exprs})
		}
	}
}

// bridgeChains returns the chains that drop frames. With NAT, the switch routes frames instead of
// bridging them, so they pass only through the ingress and egress chains.
func (l *Lab) bridgeChains() []chain {
	ingress := filterChain("from_node", nftables.ChainHookPrerouting)
	forward := filterChain("forward", nftables.ChainHookForward)
	egress := filterChain("to_node", nftables.ChainHookPostrouting)
	if l.NAT {
		forward.add(drop()) // The private addresses are on separate networks.
	}
	for _, from := range l.Nodes {
		for _, to := range l.Nodes {
			switch {
			case !l.separated(from, to):
			case l.NAT:
				egress.add(matchInterface(expr.MetaKeyOIFNAME, to.Name), ipv4(), ipAddr(ipSource, expr.CmpOpEq, l.public(from)), drop())
			default:
				forward.add(matchInterface(expr.MetaKeyIIFNAME, from.Name), matchInterface(expr.MetaKeyOIFNAME, to.Name), drop())
			}
		}
	}
	for _, n := range l.Nodes {
		l.addPortRules(&ingress, n, matchInterface(expr.MetaKeyIIFNAME, n.Name), ipSource)
		l.addPortRules(&egress, n, matchInterface(expr.MetaKeyOIFNAME, n.Name), ipDestination)
	}
	return []chain{ingress, forward, egress}
}

// separated reports whether a and b are on different sides of the partition.
func (l *Lab) separated(a, b *node) bool {
	side := func(n *node) int {
		return slices.IndexFunc(l.Partitions, func(g []string) bool { return slices.Contains(g, n.Name) })
	}
	i, j := side(a), side(b)
	return i >= 0 && j >= 0 && i != j
}

// addPortRules adds the rules for one direction of n's port. ownAddr is the offset of the IP header
// field that holds n's address in that direction.
func (l *Lab) addPortRules(c *chain, n *node, port []expr.Any, ownAddr uint32) {
	if n.Loss > 0 {
		c.add(port, matchRandom(n.Loss), drop())
	}
	if n.Env.Filter || l.NAT {
		c.add(port, ipv4(), ipAddr(ownAddr, expr.CmpOpNeq, n.addr()), drop())
	}
	if hole := n.Env.BlackHole; hole.Above > 0 {
		if !hole.Agents {
			c.add(port, ipv4(), agentPort(tcpSource), accept())
			c.add(port, ipv4(), agentPort(tcpDestination), accept())
		}
		size := binaryutil.BigEndian.PutUint16(uint16(hole.Above))
		c.add(port, ipv4(), field(expr.PayloadBaseNetworkHeader, ipLength, expr.CmpOpGt, size), drop())
	}
}

func ipv4() []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyPROTOCOL, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.BigEndian.PutUint16(unix.ETH_P_IP)},
	}
}

// field compares a header field with value.
func field(base expr.PayloadBase, offset uint32, op expr.CmpOp, value []byte) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: base, Offset: offset, Len: uint32(len(value))},
		&expr.Cmp{Op: op, Register: 1, Data: value},
	}
}

func ipAddr(offset uint32, op expr.CmpOp, addr netip.Addr) []expr.Any {
	return field(expr.PayloadBaseNetworkHeader, offset, op, addr.AsSlice())
}

// agentPort matches TCP segments that have the agents' port at the given offset.
func agentPort(offset uint32) []expr.Any {
	return slices.Concat(
		field(expr.PayloadBaseNetworkHeader, ipProtocol, expr.CmpOpEq, []byte{unix.IPPROTO_TCP}),
		field(expr.PayloadBaseTransportHeader, offset, expr.CmpOpEq, binaryutil.BigEndian.PutUint16(apiPort)))
}

// matchInterface matches frames whose input or output interface, depending on key, is port.
func matchInterface(key expr.MetaKey, port string) []expr.Any {
	name := make([]byte, unix.IFNAMSIZ)
	copy(name, port)
	return []expr.Any{
		&expr.Meta{Key: key, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: name},
	}
}

// matchRandom matches the given fraction of frames, with a resolution of 0.01%.
func matchRandom(fraction float64) []expr.Any {
	const modulus = 10000
	return []expr.Any{
		&expr.Numgen{Register: 1, Modulus: modulus, Type: unix.NFT_NG_RANDOM},
		// nftables compares bytes, so the number must be big-endian.
		&expr.Byteorder{SourceRegister: 1, DestRegister: 1, Op: expr.ByteorderHton, Len: 4, Size: 4},
		&expr.Cmp{Op: expr.CmpOpLt, Register: 1, Data: binaryutil.BigEndian.PutUint32(uint32(fraction * modulus))},
	}
}

func drop() []expr.Any { return []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}} }

func accept() []expr.Any { return []expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}} }
