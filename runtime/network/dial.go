package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// Dial connects from inside a network namespace. The host in address must be an IP address or
// localhost; names are not resolved. The calling thread is in the namespace only while it creates
// the socket, so an unresponsive peer does not tie up the thread.
func (p *Namespaces) Dial(ctx context.Context, name, network, address string) (net.Conn, error) {
	switch network {
	case "tcp", "tcp4", "tcp6", "udp", "udp4", "udp6":
	default:
		return nil, fmt.Errorf("dial %s %s: %w", network, address, net.UnknownNetworkError(network))
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if host == "localhost" || host == "" {
		host = "127.0.0.1"
	}
	if _, err := netip.ParseAddr(host); err != nil {
		return nil, fmt.Errorf("dial %s: not an IP address: %w", address, err)
	}
	return p.dial(ctx, name, network, net.JoinHostPort(host, port))
}

func (p *Namespaces) dial(ctx context.Context, name, network, address string) (net.Conn, error) {
	target, err := os.Open(p.Path(name, Net))
	if err != nil {
		return nil, fmt.Errorf("open network namespace of %s: %w", name, err)
	}
	defer target.Close()
	runtime.LockOSThread()
	hostNS, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return nil, err
	}
	defer hostNS.Close()
	if err := unix.Setns(int(target.Fd()), unix.CLONE_NEWNET); err != nil {
		runtime.UnlockOSThread()
		return nil, fmt.Errorf("enter network namespace of %s: %w", name, err)
	}
	inPodNS := true
	restore := func() error {
		if !inPodNS {
			return nil
		}
		if err := unix.Setns(int(hostNS.Fd()), unix.CLONE_NEWNET); err != nil {
			return err // stay locked, so that the thread exits with its goroutine
		}
		inPodNS = false
		runtime.UnlockOSThread()
		return nil
	}
	sockets := 0
	d := net.Dialer{Control: func(string, string, syscall.RawConn) error {
		// Go creates a second socket after a self-connect or if no port was available. The thread
		// has left the Pod's namespace by then, so that socket would be in the host's namespace.
		sockets++
		if sockets > 1 {
			return errSecondSocket
		}
		return restore()
	}}
	d.SetMultipathTCP(false)
	conn, err := d.DialContext(ctx, network, address)
	return conn, errors.Join(err, restore())
}

var errSecondSocket = errors.New("no listener at this address")

// Do calls f on a thread in the named network namespace. Sockets that f opens remain in that
// namespace.
func (p *Namespaces) Do(name string, f func() error) error {
	ns, err := os.Open(p.Path(name, Net))
	if err != nil {
		return fmt.Errorf("open network namespace %s: %w", name, err)
	}
	defer ns.Close()
	return onThrowawayThread(func() error {
		if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enter network namespace %s: %w", name, err)
		}
		return f()
	})
}
