package overlay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// debounceDelay is how long Watch lets changes accumulate before it reports them.
const debounceDelay = 50 * time.Millisecond

// Watch calls changed whenever links, addresses, routes or peers' MAC addresses change in a way
// that may require another Set, until ctx is done. It ignores Pod links.
func (f *Fabric) Watch(ctx context.Context, changed func()) error {
	links := make(chan netlink.LinkUpdate, 64)
	addrs := make(chan netlink.AddrUpdate, 64)
	routes := make(chan netlink.RouteUpdate, 64)
	neighbors := make(chan netlink.NeighUpdate, 64)
	failed := make(chan error, 8)
	fail := func(err error) {
		select {
		case failed <- err:
		default:
		}
	}
	done := ctx.Done()
	for _, err := range []error{
		netlink.LinkSubscribeWithOptions(links, done, netlink.LinkSubscribeOptions{Namespace: &f.ns, ErrorCallback: fail}),
		netlink.AddrSubscribeWithOptions(addrs, done, netlink.AddrSubscribeOptions{Namespace: &f.ns, ErrorCallback: fail}),
		netlink.RouteSubscribeWithOptions(routes, done, netlink.RouteSubscribeOptions{Namespace: &f.ns, ErrorCallback: fail}),
		netlink.NeighSubscribeWithOptions(neighbors, done, netlink.NeighSubscribeOptions{Namespace: &f.ns, ErrorCallback: fail}),
	} {
		if err != nil {
			return fmt.Errorf("watch links and routes: %w", err)
		}
	}
	for {
		var relevant bool
		select {
		case <-done:
			return nil
		case err := <-failed:
			if !errors.Is(err, unix.ENOBUFS) && ctx.Err() == nil {
				return fmt.Errorf("watch links and routes: %w", err)
			}
			relevant = true
		case u, ok := <-links:
			relevant = ok && !strings.HasPrefix(u.Attrs().Name, podLinkPrefix) && (u.Attrs().Name != "" || u.Header.Type == unix.RTM_DELLINK)
			links = nilIfClosed(links, ok)
		case u, ok := <-addrs:
			relevant = ok && u.LinkAddress.IP.To4() != nil && (u.ValidLft == 0 || u.ValidLft > shortLived)
			addrs = nilIfClosed(addrs, ok)
		case u, ok := <-routes:
			relevant = ok && f.isRelevantRoute(u.Dst)
			routes = nilIfClosed(routes, ok)
		case u, ok := <-neighbors:
			relevant = ok && f.macChanged(u.Neigh)
			neighbors = nilIfClosed(neighbors, ok)
		}
		if !relevant {
			continue
		}
		if !debounce(ctx, links, addrs, routes) {
			return nil
		}
		changed()
	}
}

// shortLived is a lifetime in seconds. Watch ignores addresses that expire within it, because they
// are renewed constantly and do not affect routing.
const shortLived = 2

// podLinkPrefix is the name prefix of Pod links, which Watch ignores.
const podLinkPrefix = "sk-p"

// nilIfClosed returns c, or nil once c is closed, so that a select no longer fires on it.
func nilIfClosed[T any](c chan T, ok bool) chan T {
	if ok {
		return c
	}
	return nil
}

// debounce waits for debounceDelay and discards the events that arrive meanwhile, since one Set
// covers them all. It returns false if ctx is done.
func debounce(ctx context.Context, links chan netlink.LinkUpdate, addrs chan netlink.AddrUpdate, routes chan netlink.RouteUpdate) bool {
	timer := time.NewTimer(debounceDelay)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
			return true
		case <-links:
		case <-addrs:
		case <-routes:
		}
	}
}

// isRelevantRoute reports whether a route change may affect the paths to peers. Routes to local
// Pods do not.
func (f *Fabric) isRelevantRoute(dst *net.IPNet) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if dst == nil || f.config == nil {
		return true
	}
	addr, ok := netip.AddrFromSlice(dst.IP)
	ones, bits := dst.Mask.Size()
	return !(ok && ones == bits && f.config.Pods.Contains(addr.Unmap()))
}

// Remove deletes everything that Set has created.
func (f *Fabric) Remove() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.indexes = map[string]int{}
	var current kernelState
	var err error
	for range 5 {
		if current, err = f.read(plan{}); !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	if err != nil {
		return err
	}
	errs := []error{f.setMarked(marked{})}
	for _, s := range difference(plan{}, current) {
		errs = append(errs, f.perform(s))
	}
	f.config = nil
	f.last = plan{}
	f.mtu.Store(0)
	return errors.Join(errs...)
}
