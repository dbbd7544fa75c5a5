package movein

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
)

// firstEphemeralPort begins the kernel's default range for UDP clients, which look like servers.
const firstEphemeralPort = 32768

// socketsOf returns the sockets of the host's network on which processes listen.
func socketsOf(pids []int) (sockets []plan.HostSocket, _ error) {
	files := openFiles(pids)
	add := func(protocol string, s *netlink.Socket) {
		addr, _ := netip.AddrFromSlice(s.ID.Source)
		if files[fmt.Sprintf("socket:[%d]", s.INode)] {
			sockets = append(sockets, plan.HostSocket{Protocol: protocol, Addr: netip.AddrPortFrom(addr.Unmap(), s.ID.SourcePort)})
		}
	}

	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		tcp, errTCP := netlink.SocketDiagTCP(family)
		udp, errUDP := netlink.SocketDiagUDP(family)
		if err := errors.Join(errTCP, errUDP); err != nil {
			return nil, err
		}

		for _, s := range tcp {
			if s.State == netlink.TCP_LISTEN {
				add("tcp", s)
			}
		}
		for _, s := range udp {
			if s.ID.DestinationPort == 0 && s.ID.SourcePort < firstEphemeralPort {
				add("udp", s)
			}
		}
	}
	return sockets, nil
}

// openFiles returns the targets of the processes' file descriptors. It skips those that are closed meanwhile.
func openFiles(pids []int) map[string]bool {
	files := map[string]bool{}
	for _, pid := range pids {
		links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // fails only for a malformed pattern
		for _, link := range links {
			if target, err := os.Readlink(link); err == nil {
				files[target] = true
			}
		}
	}
	return files
}
