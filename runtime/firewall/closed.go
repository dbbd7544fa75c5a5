package firewall

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"
)

// The nftables tables that close ports of the host, whatever other firewall it has.
const (
	apiTable       = "skein-api"
	hostPortsTable = "skein-closed"
)

// RestrictAPI makes a port answer only the host itself and its Pods, over TCP and UDP, IPv4 and IPv6. It
// changes nothing if the rules are in place.
func RestrictAPI(port uint16) error {
	return closePorts(apiTable, []Port{{Protocol: "tcp", Number: port}, {Protocol: "udp", Number: port}})
}

// OpenAPI undoes RestrictAPI.
func OpenAPI() error { return closePorts(apiTable, nil) }

// CloseHostPorts is like RestrictAPI for the ports of other programs. It opens the ports of the previous
// call that it does not get again.
func CloseHostPorts(ports []Port) error { return closePorts(hostPortsTable, ports) }

// closePorts replaces the rules of a table. Without ports, it deletes the table.
func closePorts(name string, ports []Port) error {
	conn, err := nftables.New()
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	table := &nftables.Table{Family: nftables.TableFamilyINet, Name: name}
	if len(ports) == 0 {
		return deleteTable(conn, table)
	}

	chain := &nftables.Chain{
		Table: table, Name: "input", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter,
	}
	existing, _ := conn.GetRules(table, chain) // it fails if the table does not exist
	closes := func(r *nftables.Rule, port Port) bool { return bytes.Equal(r.UserData, comment(port)) }
	if slices.EqualFunc(existing, ports, closes) {
		return nil
	}

	conn.AddTable(table)
	conn.DelTable(table)
	conn.AddTable(table)
	conn.AddChain(chain)
	for _, port := range ports {
		conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: dropOtherMachines(port), UserData: comment(port)})
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("close the ports %v to other machines: %w", ports, err)
	}
	return nil
}

func comment(port Port) []byte {
	return userdata.AppendString(nil, userdata.TypeComment, port.String())
}

func dropOtherMachines(port Port) []expr.Any {
	protocol := byte(unix.IPPROTO_TCP)
	if port.Protocol == "udp" {
		protocol = unix.IPPROTO_UDP
	}

	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{protocol}},
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binary.BigEndian.AppendUint16(nil, port.Number)},
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: append([]byte("lo"), make([]byte, unix.IFNAMSIZ-2)...)},
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte("sk-p")},
		&expr.Verdict{Kind: expr.VerdictDrop},
	}
}

func deleteTable(conn *nftables.Conn, table *nftables.Table) error {
	tables, err := conn.ListTablesOfFamily(table.Family)
	if err != nil {
		return fmt.Errorf("list nftables tables: %w", err)
	}
	if !slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == table.Name }) {
		return nil
	}

	conn.DelTable(table)
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("delete the nftables table %s: %w", table.Name, err)
	}
	return nil
}
