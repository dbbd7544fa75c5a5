package process

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/network"
)

// A Listener is a TCP address on which the router accepts connections. The address does not have to
// be assigned to the node yet. An IPv6 address accepts only IPv6 connections.
type Listener struct {
	Addr  netip.AddrPort `json:"addr"`
	TLS   bool           `json:"tls,omitempty"`
	Scope string         `json:"scope,omitempty"` // see route.Scope
}

func (l Listener) compare(other Listener) int {
	if c := cmp.Or(l.Addr.Compare(other.Addr), cmp.Compare(l.Scope, other.Scope)); c != 0 || l.TLS == other.TLS {
		return c
	}
	if l.TLS {
		return 1
	}
	return -1
}

// ListenerStatus is the state of a Listener.
type ListenerStatus struct {
	Listener
	Open  bool
	Error string // why it is not open
	Owner string // the program that uses the port, if the port is in use
}

const (
	bindRetry = time.Second
	// ownerRefresh is how long a port's owner is cached. Looking it up reads all of /proc.
	ownerRefresh = 30 * time.Second
)

// sockets holds the listening sockets. The supervisor keeps them open, so that connections queue
// while a router restarts.
type sockets struct {
	open   map[Listener]int
	failed map[Listener]bindFailure
}

type bindFailure struct {
	status  ListenerStatus
	errno   unix.Errno
	checked time.Time
}

// list returns the open listeners, sorted, and their descriptors.
func (s *sockets) list() (keys []Listener, fds []int) {
	keys = slices.SortedFunc(maps.Keys(s.open), Listener.compare)
	for _, key := range keys {
		fds = append(fds, s.open[key])
	}
	return keys, fds
}

// retain closes the sockets that are not in desired.
func (s *sockets) retain(desired []Listener) {
	for key, fd := range s.open {
		if !slices.Contains(desired, key) {
			unix.Close(fd)
			delete(s.open, key)
		}
	}
	maps.DeleteFunc(s.failed, func(key Listener, _ bindFailure) bool { return !slices.Contains(desired, key) })
}

// bind opens the missing sockets, and returns the failures that are new.
func (s *sockets) bind(desired []Listener) (failures []ListenerStatus) {
	for _, key := range desired {
		if _, ok := s.open[key]; ok {
			continue
		}
		fd := -1
		err := fmt.Errorf("the router is limited to %d listeners", maxListeners)
		if len(s.open) < maxListeners {
			fd, err = listenTCP(key.Addr)
		}
		if err == nil {
			s.open[key] = fd
			delete(s.failed, key)
			continue
		}
		errno, _ := errors.AsType[unix.Errno](err)
		previous, known := s.failed[key]
		if known && previous.errno == errno && time.Since(previous.checked) < ownerRefresh {
			continue
		}
		status := ListenerStatus{Listener: key, Error: fmt.Sprintf("cannot listen on %s: %v", key.Addr, err)}
		if errno == unix.EADDRINUSE {
			status.Owner = portOwner(key.Addr)
			status.Error = fmt.Sprintf("port %d is in use by %s", key.Addr.Port(), status.Owner)
		}
		s.failed[key] = bindFailure{status, errno, time.Now()}
		if status != previous.status {
			failures = append(failures, status)
		}
	}
	return failures
}

func (s *sockets) status() []ListenerStatus {
	var all []ListenerStatus
	for key := range s.open {
		all = append(all, ListenerStatus{Listener: key, Open: true})
	}
	for _, f := range s.failed {
		all = append(all, f.status)
	}
	slices.SortFunc(all, func(a, b ListenerStatus) int { return a.compare(b.Listener) })
	return all
}

// listenTCP returns a listening socket. It does not use package net, whose poller would wake the
// agent for each incoming connection.
func listenTCP(addr netip.AddrPort) (int, error) {
	if !addr.IsValid() {
		return -1, unix.EINVAL
	}
	options := [][2]int{{unix.SOL_SOCKET, unix.SO_REUSEADDR}, {unix.SOL_IP, unix.IP_FREEBIND}}
	family := unix.AF_INET6
	sa := unix.Sockaddr(&unix.SockaddrInet6{Addr: addr.Addr().As16(), Port: int(addr.Port())})
	if ip := addr.Addr().Unmap(); ip.Is4() {
		family = unix.AF_INET
		sa = &unix.SockaddrInet4{Addr: ip.As4(), Port: int(addr.Port())}
	} else {
		options = append(options, [2]int{unix.SOL_IPV6, unix.IPV6_V6ONLY})
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, os.NewSyscallError("socket", err)
	}
	for _, o := range options {
		err = cmp.Or(err, os.NewSyscallError("setsockopt", unix.SetsockoptInt(fd, o[0], o[1], 1)))
	}
	if err == nil {
		err = os.NewSyscallError("bind", unix.Bind(fd, sa))
	}
	if err == nil {
		err = os.NewSyscallError("listen", unix.Listen(fd, 1<<16-1)) // capped by net.core.somaxconn
	}
	if err != nil {
		unix.Close(fd)
		return -1, err
	}
	return fd, nil
}

// portOwner describes the program whose socket conflicts with addr.
func portOwner(addr netip.AddrPort) string {
	owner, _ := network.Listener(unix.IPPROTO_TCP, addr) // the description is optional
	if owner == "" && addr.Addr().IsUnspecified() {
		loopback := netip.IPv6Loopback()
		if addr.Addr().Is4() {
			loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})
		}
		owner, _ = network.Listener(unix.IPPROTO_TCP, netip.AddrPortFrom(loopback, addr.Port()))
	}
	return cmp.Or(owner, "another program")
}
