//go:build kernel

package loadbalancer

import (
	"testing"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

func TestAChangeIsKnownAsOursWithoutItsThread(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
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
	next := func() netlink.Message { // the end of a transaction, without the name of the thread
		for {
			messages, err := conn.Receive()
			if err != nil {
				t.Fatal(err)
			}
			for _, one := range messages {
				if one.Header.Type == unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWGEN {
					return netlink.Message{Header: one.Header}
				}
			}
		}
	}
	if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{vip("10.96.0.7:80", TCP): {}}}); err != nil {
		t.Fatal(err)
	}
	if !table.mine(next()) {
		t.Error("the table's own change is taken for another program's")
	}
	run(t, m.ns, "nft add counter ip skein x")
	if table.mine(next()) {
		t.Error("another program's change is taken for the table's own")
	}
}
