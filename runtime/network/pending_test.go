package network

import (
	"testing"

	"github.com/vishvananda/netlink"
)

func TestKeepAliveConnectionIsAwaitedOnce(t *testing.T) {
	port := tcpSocket{state: netlink.TCP_LISTEN, port: 7, id: 3}
	idle := tcpSocket{state: netlink.TCP_ESTABLISHED, port: 7, id: 1, settled: true}
	busy := tcpSocket{state: netlink.TCP_ESTABLISHED, port: 7, id: 1, queued: 9}
	other := tcpSocket{state: netlink.TCP_ESTABLISHED, port: 7, id: 2, queued: 9}
	settled := map[uint64]bool{}
	for i, poll := range []struct {
		all  []tcpSocket
		want bool
	}{{[]tcpSocket{busy, other, port}, true}, {[]tcpSocket{idle, other, port}, true}, {[]tcpSocket{busy, port}, false}} {
		if got := hasPending(poll.all, settled); got != poll.want {
			t.Errorf("poll %d: hasPending() = %v, want %v", i+1, got, poll.want)
		}
	}
}
