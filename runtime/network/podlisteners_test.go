//go:build kernel

package network

import (
	"net"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

func TestUDPSockets(t *testing.T) {
	inHostNS(t, func() {
		for network, address := range map[string]string{"udp4": ":53", "udp": ":69"} {
			c, err := net.ListenPacket(network, address)
			if err != nil {
				t.Error(err)
				return
			}
			defer func() { _ = c.Close() }()
		}

		// Another goroutine runs on a thread outside the namespace.
		name := processName(unix.Gettid())
		var sockets []netip.AddrPort
		done := make(chan error)
		go func() {
			var err error
			sockets, err = processes.UDPSockets(name)
			done <- err
		}()
		err := <-done

		var ports []uint16
		for _, s := range sockets {
			ports = append(ports, s.Port())
		}
		slices.Sort(ports)
		if !slices.Equal(ports, []uint16{53, 69}) {
			t.Errorf("UDPSockets = %v, %v, want the ports 53 and 69", sockets, err)
		}
	})
}
