package loadbalancer

import (
	"fmt"
	"net/netip"
	"testing"
)

func TestPeersKeepTheirNumbers(t *testing.T) {
	t.Parallel()
	peer := func(n byte) Peer { return Peer{Via: netip.AddrFrom4([4]byte{10, 64, n, 0})} }
	var table Table
	table.numberPeers([]Peer{peer(1), peer(2), peer(3)})
	table.numberPeers([]Peer{peer(2), peer(3), peer(4), peer(5)})

	if got, want := fmt.Sprint(table.peerNumbers), "map[10.64.2.0:1 10.64.3.0:2 10.64.4.0:0 10.64.5.0:3]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
