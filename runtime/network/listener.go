package network

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// From linux/inet_diag.h. The newer request covers one family and one protocol.
const (
	diagRequestV2 = 56 // size of struct inet_diag_req_v2
	// The kernel reports an unconnected UDP socket as closed.
	bound = 1 << netlink.TCP_CLOSE
)

// Listener returns a description of the program in the calling thread's network namespace that
// listens on addr, or "" if there is none. protocol is an IP protocol number. The address 0.0.0.0
// matches every address except loopback addresses and those in exclude.
func Listener(protocol uint8, addr netip.AddrPort, exclude ...netip.Addr) (string, error) {
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		inode, err := findListener(family, protocol, addr, exclude)
		if err != nil {
			return "", fmt.Errorf("list listening sockets: %w", err)
		}
		if inode != 0 {
			return socketOwner(inode), nil
		}
	}
	return "", nil
}

// findListener returns the inode of a matching socket, or 0 if there is none.
func findListener(family, protocol uint8, target netip.AddrPort, exclude []netip.Addr) (inode uint32, err error) {
	states := uint32(listening)
	if protocol == unix.IPPROTO_UDP {
		states = bound
	}
	err = forEachSocket(family, protocol, states, func(local netip.AddrPort, ino uint32) {
		if local.Port() != target.Port() {
			return
		}
		addr := local.Addr()
		all := target.Addr().IsUnspecified() && addr.Is4() && !addr.IsLoopback() && !slices.Contains(exclude, addr)
		if all || addr.IsUnspecified() || addr == target.Addr() {
			inode = ino
		}
	})
	return inode, err
}

// forEachSocket calls fn for each socket of a family and protocol that is in one of the given
// states. It omits the relay's, which belong to published ports.
func forEachSocket(family, protocol uint8, states uint32, fn func(addr netip.AddrPort, inode uint32)) error {
	return forEachSocketAt(nil, family, protocol, states, func(addr netip.AddrPort, inode, user uint32) {
		if user != RelayUser() {
			fn(addr, inode)
		}
	})
}

// forEachSocketAt is like forEachSocket for all sockets in the network namespace of diag, or of the calling
// thread if diag is nil.
func forEachSocketAt(diag *nl.NetlinkSocket, family, protocol uint8, states uint32, fn func(addr netip.AddrPort, inode, user uint32)) error {
	payload := make([]byte, diagRequestV2)
	payload[0] = family
	payload[1] = protocol
	binary.NativeEndian.PutUint32(payload[4:], states)
	req := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, unix.NLM_F_DUMP)
	if diag != nil {
		req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_SOCK_DIAG: {Socket: diag}}
	}
	req.AddRawData(payload)
	return req.ExecuteIter(unix.NETLINK_SOCK_DIAG, nl.SOCK_DIAG_BY_FAMILY, func(b []byte) bool {
		if len(b) < diagMessage {
			return true
		}
		addr := netip.AddrFrom4([4]byte(b[8:12]))
		if family == unix.AF_INET6 {
			addr = netip.AddrFrom16([16]byte(b[8:24])).Unmap()
		}
		fn(netip.AddrPortFrom(addr, binary.BigEndian.Uint16(b[4:])), binary.NativeEndian.Uint32(b[68:]), binary.NativeEndian.Uint32(b[64:]))
		return true
	})
}

// RouterProcess is the process name of the HTTP router.
const RouterProcess = "skein-router"

// Listening is a port on which a program accepts traffic.
type Listening struct {
	Protocol uint8 // IP protocol number
	Port     uint16
	Program  string // process name
	Cgroup   string // path relative to the cgroup root; empty if unknown
	Own      bool   // the socket belongs to the calling process or the router
}

// socket is one listening socket.
type socket struct {
	inode uint32
	Listening
}

// program describes the process that owns a socket.
type program struct {
	name, cgroup string
	own          bool
}

// firstEphemeralPort is the start of the kernel's default ephemeral port range. UDP client sockets
// in that range are indistinguishable from servers.
const firstEphemeralPort = 32768

// Listeners lists the listening ports of a network namespace. It caches the names of the programs
// that its last call found, so each kind of query should have its own Listeners.
type Listeners struct {
	mu       sync.Mutex
	programs map[uint32]program // by socket inode
}

// A SocketFilter selects sockets by protocol and local address.
type SocketFilter func(protocol uint8, local netip.AddrPort) bool

// List returns the sorted listening ports of the calling thread's network namespace. It omits those
// on loopback addresses and those that skip selects. Skipping a socket saves the search for its
// program, which reads the descriptors of all processes.
func (l *Listeners) List(skip SocketFilter) ([]Listening, error) {
	return l.list(func(protocol uint8, local netip.AddrPort) bool {
		reachable := local.Addr().IsUnspecified() || local.Addr().Is4() && !local.Addr().IsLoopback()
		return reachable && !skip(protocol, local) && local.Port() > 0 && (protocol == unix.IPPROTO_TCP || local.Port() < firstEphemeralPort)
	}, unix.IPPROTO_TCP, unix.IPPROTO_UDP)
}

// OnPorts is like List for the given TCP ports, on any address.
func (l *Listeners) OnPorts(ports ...uint16) ([]Listening, error) {
	return l.list(func(_ uint8, local netip.AddrPort) bool { return slices.Contains(ports, local.Port()) }, unix.IPPROTO_TCP)
}

// list returns one entry for each port that has a matching socket. If several programs share a
// port, it prefers one that is not Own.
func (l *Listeners) list(match SocketFilter, protocols ...uint8) ([]Listening, error) {
	var found []socket
	for _, protocol := range protocols {
		states := uint32(listening)
		if protocol == unix.IPPROTO_UDP {
			states = bound
		}
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
			err := forEachSocket(family, protocol, states, func(local netip.AddrPort, inode uint32) {
				if match(protocol, local) {
					found = append(found, socket{inode, Listening{Protocol: protocol, Port: local.Port()}})
				}
			})
			if err != nil {
				return nil, fmt.Errorf("list listening sockets: %w", err)
			}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.resolvePrograms(found)
	var others, own []Listening
	for _, s := range found {
		entry := s.Listening
		p := l.programs[s.inode]
		entry.Program = cmp.Or(p.name, "another program")
		entry.Cgroup = p.cgroup
		entry.Own = p.own
		if p.own {
			own = append(own, entry)
		} else {
			others = append(others, entry)
		}
	}
	byPort := func(a, b Listening) int {
		return cmp.Or(cmp.Compare(a.Port, b.Port), cmp.Compare(a.Protocol, b.Protocol))
	}
	out := slices.Concat(others, own)
	slices.SortStableFunc(out, byPort)
	return slices.CompactFunc(out, func(a, b Listening) bool { return byPort(a, b) == 0 }), nil
}

// resolvePrograms finds the owners of new sockets. It scans the processes only if there are new
// sockets.
func (l *Listeners) resolvePrograms(found []socket) {
	programs := map[uint32]program{}
	missing := map[string]uint32{}
	for _, s := range found {
		p, known := l.programs[s.inode]
		programs[s.inode] = p
		if !known {
			missing["socket:["+strconv.FormatUint(uint64(s.inode), 10)+"]"] = s.inode
		}
	}
	l.programs = programs
	// One scan can miss a socket that moves between processes. If two scans miss a socket, its
	// process has exited or the kernel owns it.
	for i := 0; i < 2 && len(missing) > 0; i++ {
		scanProcesses(missing, programs)
		maps.DeleteFunc(missing, func(_ string, inode uint32) bool { return programs[inode].name != "" })
	}
}

// scanProcesses records the programs that own the given sockets. The keys of sockets are the
// targets of the links in /proc/PID/fd.
func scanProcesses(sockets map[string]uint32, programs map[uint32]program) {
	self, _ := os.Readlink("/proc/self")         // if it fails, so does everything below
	fds, _ := filepath.Glob("/proc/[0-9]*/fd/*") // fails only for a malformed pattern
	for _, fd := range fds {
		target, err := os.Readlink(fd)
		if inode, ok := sockets[target]; err == nil && ok && !programs[inode].own {
			pid := strings.Split(fd, "/")[2]
			if comm, err := os.ReadFile(filepath.Join("/proc", pid, "comm")); err == nil {
				name := strings.TrimSpace(string(comm))
				programs[inode] = program{name, cgroupPath(pid), pid == self || name == RouterProcess}
			}
		}
	}
}

// cgroupPath returns the longest cgroup path of a process. With cgroup v1, the process's cgroup may
// exist in only some of the hierarchies.
func cgroupPath(pid string) (path string) {
	text, _ := os.ReadFile(filepath.Join("/proc", pid, "cgroup")) // the process may have exited
	for line := range strings.Lines(string(text)) {
		if parts := strings.SplitN(strings.TrimSpace(line), ":", 3); len(parts) == 3 && len(parts[2]) > len(path) {
			path = parts[2]
		}
	}
	return path
}

// socketOwner describes the process that has a socket open.
func socketOwner(inode uint32) string {
	want := "socket:[" + strconv.FormatUint(uint64(inode), 10) + "]"
	fds, _ := filepath.Glob("/proc/[0-9]*/fd/*") // fails only for a malformed pattern
	for _, fd := range fds {
		if target, err := os.Readlink(fd); err != nil || target != want {
			continue
		}
		pid := strings.Split(fd, "/")[2]
		if name, err := os.ReadFile(filepath.Join("/proc", pid, "comm")); err == nil {
			return fmt.Sprintf("%q (process %s)", strings.TrimSpace(string(name)), pid)
		}
	}
	return "another program"
}
