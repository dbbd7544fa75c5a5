package movein

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/prometheus/procfs"

	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
)

const (
	tcpListen = 10 // the socket's state in /proc/net/tcp
	// firstEphemeralPort begins the kernel's default range for UDP clients, which look like servers.
	firstEphemeralPort = 32768
)

// readHostSockets finds the ports of the candidates' running containers that use the host's network.
func (h *host) readHostSockets(ctx context.Context, in *plan.Input) error {
	in.HostSockets = map[string][]plan.HostSocket{}
	for _, candidate := range in.Candidates {
		for _, c := range candidate.Containers {
			if !c.HostConfig.NetworkMode.IsHost() || c.State.Pid == 0 {
				continue
			}

			pids, err := h.Engine.Top(ctx, c.ID)
			if err != nil {
				return err
			}
			in.HostSockets[c.ID], err = socketsOf(pids)
			if err != nil {
				return fmt.Errorf("list the ports of container %s: %w", c.Name, err)
			}
		}
	}
	return nil
}

// socketsOf returns the sockets of the host's network on which processes listen.
func socketsOf(pids []int) (sockets []plan.HostSocket, _ error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil, err
	}

	var files []string
	for _, pid := range pids {
		if process, err := proc.Proc(pid); err == nil {
			targets, _ := process.FileDescriptorTargets() // the process may have exited
			files = append(files, targets...)
		}
	}

	tcp, err := proc.NetTCP()
	if err != nil {
		return nil, err
	}
	udp, err := proc.NetUDP()
	if err != nil {
		return nil, err
	}
	tcp6, _ := proc.NetTCP6() // both fail on a host without IPv6
	udp6, _ := proc.NetUDP6()

	add := func(protocol string, ip []byte, port, inode uint64) {
		addr, _ := netip.AddrFromSlice(ip)
		if slices.Contains(files, fmt.Sprintf("socket:[%d]", inode)) {
			sockets = append(sockets, plan.HostSocket{Protocol: protocol, Addr: netip.AddrPortFrom(addr.Unmap(), uint16(port))})
		}
	}
	for _, s := range slices.Concat(tcp, tcp6) {
		if s.St == tcpListen {
			add("tcp", s.LocalAddr, s.LocalPort, s.Inode)
		}
	}
	for _, s := range slices.Concat(udp, udp6) {
		if s.RemPort == 0 && s.LocalPort < firstEphemeralPort {
			add("udp", s.LocalAddr, s.LocalPort, s.Inode)
		}
	}
	return sockets, nil
}
