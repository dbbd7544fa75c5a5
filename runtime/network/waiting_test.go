package network

import (
	"testing"

	"github.com/vishvananda/netlink"
)

func TestAConnectionThatIsKeptIsWaitedForOnce(t *testing.T) {
	port := tcpSocket{state: netlink.TCP_LISTEN, port: 7, id: 3}
	kept := tcpSocket{state: netlink.TCP_ESTABLISHED, port: 7, id: 1, settled: true}
	asks := tcpSocket{state: netlink.TCP_ESTABLISHED, port: 7, id: 1, queued: 9}
	other := tcpSocket{state: netlink.TCP_ESTABLISHED, port: 7, id: 2, queued: 9}
	settled := map[uint64]bool{}
	for i, look := range []struct {
		all  []tcpSocket
		want bool
	}{{[]tcpSocket{asks, other, port}, true}, {[]tcpSocket{kept, other, port}, true}, {[]tcpSocket{asks, port}, false}} {
		if got := waiting(look.all, settled); got != look.want {
			t.Errorf("look %d: %v, want %v", i+1, got, look.want)
		}
	}
}
