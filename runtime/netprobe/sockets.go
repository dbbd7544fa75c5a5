package netprobe

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/network"
)

// sockets holds the sockets of a Prober. They are non-blocking, and are deliberately not registered
// with the Go runtime's poller.
type sockets struct {
	tcp  [2]int // raw, by Endpoint
	icmp int    // raw, in Primary
	dns  int    // in Primary
	all  []int
}

func openSockets(namespaces *network.Namespaces, resolver netip.Addr) (*sockets, error) {
	s := &sockets{}
	for e, name := range namespaceNames {
		if err := namespaces.Do(name, func() error { return s.openEndpoint(Endpoint(e), resolver) }); err != nil {
			s.close()
			return nil, fmt.Errorf("open sockets in %s: %w", name, err)
		}
	}
	return s, nil
}

// openEndpoint configures the calling thread's namespace and opens its sockets.
func (s *sockets) openEndpoint(e Endpoint, resolver netip.Addr) (err error) {
	for name, value := range map[string]int{"ip_default_ttl": replyTTL, "icmp_echo_ignore_all": 1} {
		if err := os.WriteFile("/proc/sys/net/ipv4/"+name, []byte(strconv.Itoa(value)), 0); err != nil {
			return err
		}
	}
	if s.tcp[e], err = s.open(unix.SOCK_RAW, unix.IPPROTO_TCP); err != nil {
		return err
	}
	err = errors.Join(
		// Set "don't fragment", and ignore the path MTU that the kernel has cached.
		unix.SetsockoptInt(s.tcp[e], unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE),
		acceptOnly(s.tcp[e], tcpFlagsOffset-1, 0x00ff, tcpRST|tcpACK),
	)
	if err != nil || e != Primary {
		return err
	}
	if s.icmp, err = s.open(unix.SOCK_RAW, unix.IPPROTO_ICMP); err != nil {
		return err
	}
	if s.dns, err = s.open(unix.SOCK_DGRAM, unix.IPPROTO_UDP); err != nil {
		return err
	}
	return errors.Join(
		acceptOnly(s.icmp, 0, 0xffff, icmpFragmentationNeeded),
		unix.Connect(s.dns, &unix.SockaddrInet4{Addr: resolver.As4(), Port: 53}),
	)
}

func (s *sockets) open(kind, protocol int) (int, error) {
	fd, err := unix.Socket(unix.AF_INET, kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, protocol)
	if err != nil {
		return -1, os.NewSyscallError("socket", err)
	}
	s.all = append(s.all, fd)
	return fd, nil
}

func (s *sockets) close() {
	for _, fd := range s.all {
		unix.Close(fd)
	}
}

// acceptOnly attaches a filter to a raw socket. The filter reads the 16 bits at offset in a
// packet's transport header, applies mask, and drops the packet unless the result equals want. This
// keeps other traffic, such as the probes of peers, from filling the socket's buffer.
func acceptOnly(fd int, offset, mask, want uint32) error {
	program := []unix.SockFilter{
		{Code: unix.BPF_LDX | unix.BPF_B | unix.BPF_MSH}, // X = length of the IP header
		{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_IND, K: offset},
		{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: mask},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: want, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 256}, // keep the headers
		{Code: unix.BPF_RET | unix.BPF_K},
	}
	filter := &unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	return os.NewSyscallError("attach filter", unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, filter))
}
