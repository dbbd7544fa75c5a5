package network

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// WatchLinks watches Pod links and routes until ctx is done. It calls broken with the name of a Pod
// link that is deleted or down, or with the address of a Pod whose route is deleted. Calling Set
// repairs both problems. broken is also called for Pods that are being removed. If WatchLinks
// returns an error, events may have been missed.
func WatchLinks(ctx context.Context, broken func(link string, addr netip.Addr)) error {
	links := make(chan netlink.LinkUpdate, 64)
	routes := make(chan netlink.RouteUpdate, 64)
	failed := make(chan error, 8)
	fail := func(err error) {
		select {
		case failed <- err:
		default:
		}
	}
	done := ctx.Done()
	err := errors.Join(
		netlink.LinkSubscribeWithOptions(links, done, netlink.LinkSubscribeOptions{ErrorCallback: fail}),
		netlink.RouteSubscribeWithOptions(routes, done, netlink.RouteSubscribeOptions{ErrorCallback: fail}),
	)
	if err != nil {
		return fmt.Errorf("watch links and routes: %w", err)
	}
	for {
		select {
		case <-done:
			return nil
		case err := <-failed:
			if ctx.Err() == nil {
				return fmt.Errorf("watch links and routes: %w", err)
			}
			return nil
		case u, ok := <-links:
			if !ok {
				links = nil
			} else if strings.HasPrefix(u.Attrs().Name, LinkPrefix) && (u.Header.Type == unix.RTM_DELLINK || !isUp(u.Link)) {
				broken(u.Attrs().Name, netip.Addr{})
			}
		case u, ok := <-routes:
			if !ok {
				routes = nil
			} else if u.Type == unix.RTM_DELROUTE && u.Protocol == Protocol && u.Dst != nil {
				if addr, ok := netip.AddrFromSlice(u.Dst.IP.To4()); ok {
					broken("", addr)
				}
			}
		}
	}
}

// isUp reports whether both ends of a link are up.
func isUp(l netlink.Link) bool {
	const up = unix.IFF_UP | unix.IFF_LOWER_UP
	return l.Attrs().RawFlags&up == up
}
