//go:build kernel

package loadbalancer

import (
	"testing"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

func TestOwnTransactionWithoutThreadID(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	table := m.table()
	m.set(table, m.config(nil))
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: int(m.ns)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.JoinGroup(unix.NFNLGRP_NFTABLES); err != nil {
		t.Fatal(err)
	}
	next := func() netlink.Message { // the last message of a transaction, without its thread ID
		for {
			messages, err := conn.Receive()
			if err != nil {
				t.Fatal(err)
			}
			for _, msg := range messages {
				if msg.Header.Type == unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWGEN {
					return netlink.Message{Header: msg.Header}
				}
			}
		}
	}
	if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{vip("10.96.0.7:80", TCP): {}}}); err != nil {
		t.Fatal(err)
	}
	if !table.isOwnTransaction(next()) {
		t.Error("the table's own change was attributed to another program")
	}
	run(t, m.ns, "nft add counter ip skein x")
	if table.isOwnTransaction(next()) {
		t.Error("another program's change was attributed to the table")
	}
}
