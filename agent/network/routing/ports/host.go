package ports

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"

	"github.com/skein-dev/skein/runtime/firewall"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/netprobe"
)

// HostHasIPv6 reports whether the kernel supports IPv6. It does not check for an IPv6 address,
// because one may be configured later.
func HostHasIPv6() bool {
	_, err := os.Stat("/proc/thread-self/net/if_inet6")
	return err == nil
}

// HostFirewall is the Firewall of the real host.
type HostFirewall struct {
	ProbeDir string // directory used by the netprobe.Prober that runs the self-test
}

// Detect implements Firewall.
func (HostFirewall) Detect() (firewall.Host, error) { return firewall.Detect(loadbalancer.Name) }

// Closed implements Firewall.
func (HostFirewall) Closed(ports ...uint16) ([]uint16, error) {
	return firewall.ClosedByFirewalld(ports...)
}

// Reaches implements Firewall.
func (f HostFirewall) Reaches(ctx context.Context, to netip.AddrPort) (bool, error) {
	// A rejected connection looks like a closed port, and a dropped one looks like an address that
	// is not configured yet. To rule those out, first connect from the host itself, whose
	// connections are not filtered.
	control, err := new(net.Dialer).DialContext(ctx, "tcp4", to.String())
	if err != nil {
		return false, fmt.Errorf("connect from the host: %w", err)
	}
	control.Close()
	err = netprobe.Connect(ctx, f.ProbeDir, to)
	var netErr net.Error
	if errors.As(err, &netErr) && netErr.Timeout() || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.EHOSTUNREACH) {
		return false, nil
	}
	return err == nil, err
}
