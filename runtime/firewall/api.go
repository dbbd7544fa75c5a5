package firewall

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// apiTable is the nftables table of RestrictAPI.
const apiTable = "skein-api"

// RestrictAPI makes a port answer only the host itself and its Pods, over TCP and UDP, IPv4 and IPv6. It
// changes nothing if the rules are in place.
func RestrictAPI(port uint16) error {
	conn, err := nftables.New()
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	table := &nftables.Table{Family: nftables.TableFamilyINet, Name: apiTable}
	chain := &nftables.Chain{
		Table: table, Name: "input", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter,
	}
	protocols := []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP}
	portKey := binary.BigEndian.AppendUint16(nil, port)

	existing, _ := conn.GetRules(table, chain) // it fails if the table does not exist
	hasOtherPort := func(r *nftables.Rule) bool { return !mentionsPort(r.Exprs, port) }
	if len(existing) == len(protocols) && !slices.ContainsFunc(existing, hasOtherPort) {
		return nil
	}

	conn.AddTable(table)
	conn.DelTable(table)
	conn.AddTable(table)
	conn.AddChain(chain)
	for _, protocol := range protocols {
		conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{
			&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{protocol}},
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: portKey},
			&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: append([]byte("lo"), make([]byte, unix.IFNAMSIZ-2)...)},
			&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte("sk-p")},
			&expr.Verdict{Kind: expr.VerdictDrop},
		}})
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("close port %d to other machines: %w", port, err)
	}
	return nil
}

// OpenAPI undoes RestrictAPI.
func OpenAPI() error {
	conn, err := nftables.New()
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	tables, err := conn.ListTablesOfFamily(nftables.TableFamilyINet)
	if err != nil {
		return fmt.Errorf("list nftables tables: %w", err)
	}
	i := slices.IndexFunc(tables, func(t *nftables.Table) bool { return t.Name == apiTable })
	if i < 0 {
		return nil
	}

	conn.DelTable(tables[i])
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("delete the nftables table %s: %w", apiTable, err)
	}
	return nil
}
