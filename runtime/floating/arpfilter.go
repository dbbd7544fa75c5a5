package floating

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// tableName is the name of the nftables table, in the netdev family.
const tableName = "skein-floating"

// arpFilter makes the kernel stop answering ARP for an address as soon as the address's Lifetime
// expires. The filter is needed because the kernel's address lifetimes have a resolution of one
// second, while nftables set timeouts have a resolution of milliseconds.
type arpFilter struct {
	conn     *nftables.Conn
	table    *nftables.Table
	assigned *nftables.Set // addresses that may still be assigned
	held     *nftables.Set // subset for which ARP is answered
	links    map[int]bool  // indexes of the filtered links
}

func newARPFilter() (*arpFilter, error) {
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	t := &nftables.Table{Name: tableName, Family: nftables.TableFamilyNetdev}
	// A set without an ID would get one from a global counter that the library does not lock.
	set := func(id uint32, name string) *nftables.Set {
		return &nftables.Set{Table: t, ID: id, Name: name, KeyType: nftables.TypeIPAddr, HasTimeout: true}
	}
	return &arpFilter{conn: conn, table: t, assigned: set(1, "had"), held: set(2, "held"), links: map[int]bool{}}, nil
}

// hold allows ARP for an address on link for another Lifetime.
func (g *arpFilter) hold(addr netip.Addr, link netlink.Link) error {
	known := g.links[link.Attrs().Index]
	if !known {
		g.install(link)
	}
	g.extend(addr)
	err := g.conn.Flush()
	if known && errors.Is(err, unix.ENOENT) { // another program deleted the table
		clear(g.links)
		return g.hold(addr, link)
	}
	if err != nil {
		return fmt.Errorf("filter ARP on %s: %w", link.Attrs().Name, err)
	}
	g.links[link.Attrs().Index] = true
	return nil
}

// extend restarts the timeouts of an address. It deletes and re-adds the elements, because adding
// an existing element does not reset its timeout.
func (g *arpFilter) extend(addr netip.Addr) {
	for set, timeout := range map[*nftables.Set]time.Duration{g.held: Lifetime, g.assigned: 2 * kernelLifetime} {
		element := []nftables.SetElement{{Key: addr.AsSlice(), Timeout: timeout}}
		_ = g.conn.SetAddElements(set, element) // these fail only for a set without a table
		_ = g.conn.SetDeleteElements(set, element)
		_ = g.conn.SetAddElements(set, element)
	}
}

// install adds a rule to link that drops ARP for addresses that are still assigned but no longer
// held.
func (g *arpFilter) install(link netlink.Link) {
	g.conn.AddTable(g.table)
	for _, set := range []*nftables.Set{g.assigned, g.held} {
		_ = g.conn.AddSet(set, nil)
	}
	chain := g.conn.AddChain(&nftables.Chain{
		Name: fmt.Sprint("link-", link.Attrs().Index), Table: g.table, Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookIngress, Priority: nftables.ChainPriorityFilter, Device: link.Attrs().Name,
	})
	g.conn.FlushChain(chain)
	target := &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: 24, Len: 4}
	g.conn.AddRule(&nftables.Rule{Table: g.table, Chain: chain, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyPROTOCOL, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.BigEndian.PutUint16(unix.ETH_P_ARP)},
		target,
		&expr.Lookup{SourceRegister: 1, SetName: g.assigned.Name, SetID: g.assigned.ID},
		&expr.Lookup{SourceRegister: 1, SetName: g.held.Name, SetID: g.held.ID, Invert: true},
		&expr.Verdict{Kind: expr.VerdictDrop},
	}})
}

// remove deletes the table.
func (g *arpFilter) remove() error {
	clear(g.links)
	g.conn.DelTable(g.table)
	if err := g.conn.Flush(); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("delete table %s: %w", tableName, err)
	}
	return nil
}
