package network

import (
	"context"
	"net"
	"net/netip"
	"strconv"
)

// processes has the namespaces of running processes, under the names that processName returns.
var processes = &Namespaces{dir: "/proc"}

func processName(pid int) string { return strconv.Itoa(pid) + "/ns" }

// ListenersOfProcess is like Namespaces.Listeners for the network namespace of a process.
func ListenersOfProcess(pid int) ([]netip.AddrPort, error) {
	return processes.Listeners(processName(pid))
}

// DialAsProcess is like Namespaces.Dial for the network namespace of a process.
func DialAsProcess(ctx context.Context, pid int, network, address string) (net.Conn, error) {
	return processes.Dial(ctx, processName(pid), network, address)
}

// ConnectionsOfProcess is like Namespaces.Connections for the network namespace of a process.
func ConnectionsOfProcess(pid int) (incoming, outgoing []Connection, _ error) {
	return processes.Connections(processName(pid))
}
