package network

import (
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

// resolverTable is the nftables table in a Pod's network namespace that has the redirects.
const resolverTable = "skein-resolver"

// redirect lets a Pod reach a nameserver at a loopback address, and its host at the default gateway,
// as Docker containers do. The kernel translates both directions, so no proxy is needed. An existing
// table is not rewritten: the table is written atomically, so it is complete.
func (p *Namespaces) redirect(s Spec) error {
	name := s.Name
	redirect := s.Resolver
	if !redirect.From.Is4() || !redirect.From.IsLoopback() || !redirect.To.Is4() {
		return fmt.Errorf("invalid DNS redirect from %s to %s", redirect.From, redirect.To)
	}
	ns, err := netns.GetFromPath(p.Path(name, Net))
	if err != nil {
		return fmt.Errorf("open network namespace of %s: %w", name, err)
	}
	defer func() { _ = ns.Close() }() // closes the descriptor, not the namespace
	conn, err := nftables.New(nftables.WithNetNSFd(int(ns)))
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	_, err = conn.ListTableOfFamily(resolverTable, nftables.TableFamilyIPv4)
	if err == nil {
		return nil
	}
	if !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("look up table %s: %w", resolverTable, err)
	}
	err = onThrowawayThread(func() error {
		if err := netns.Set(ns); err != nil {
			return err
		}
		// Allow packets with a loopback address to leave through the link after translation.
		return os.WriteFile("/proc/sys/net/ipv4/conf/"+podLinkName+"/route_localnet", []byte("1"), 0)
	})
	if err != nil {
		return fmt.Errorf("enable route_localnet: %w", err)
	}
	writeResolverTable(conn, redirect, s.GatewayTo)
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("write table %s: %w", resolverTable, err)
	}
	return nil
}

func writeResolverTable(conn *nftables.Conn, redirect container.Redirect, gatewayTo netip.Addr) {
	table := conn.AddTable(&nftables.Table{Name: resolverTable, Family: nftables.TableFamilyIPv4})
	chain := func(name string, kind nftables.ChainType, hook *nftables.ChainHook, priority *nftables.ChainPriority) *nftables.Chain {
		return conn.AddChain(&nftables.Chain{Name: name, Table: table, Type: kind, Hooknum: hook, Priority: priority})
	}
	rule := func(c *nftables.Chain, parts ...[]expr.Any) {
		var all []expr.Any
		for _, part := range parts {
			all = append(all, part...)
		}
		conn.AddRule(&nftables.Rule{Table: table, Chain: c, Exprs: all})
	}
	const source, destination = 12, 16 // offsets in the IPv4 header
	// With route_localnet on, keep other hosts from reaching loopback-only listeners.
	in := chain("in", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, nftables.ChainPriorityRaw)
	rule(in, []expr.Any{
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte("lo\x00")},
	}, addressBytes(destination, 127), []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}})

	from := redirect.From.As4()
	to := redirect.To.As4()
	out := chain("out", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest)
	for _, protocol := range []byte{unix.IPPROTO_UDP, unix.IPPROTO_TCP} {
		rule(out, addressBytes(destination, from[:]...), []expr.Any{
			&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{protocol}},
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.BigEndian.PutUint16(53)},
			&expr.Immediate{Register: 1, Data: to[:]},
			&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1},
		})
	}
	if gatewayTo.Is4() {
		rule(out, addressBytes(destination, Gateway.AsSlice()...), []expr.Any{
			&expr.Immediate{Register: 1, Data: gatewayTo.AsSlice()},
			&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1},
		})
	}

	post := chain("post", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource)
	rule(post, addressBytes(source, 127), addressBytes(destination, to[:]...), []expr.Any{&expr.Masq{}})
}

// addressBytes matches the leading bytes of the address at the given offset in the IP header.
func addressBytes(offset uint32, first ...byte) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: uint32(len(first))},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: first},
	}
}
