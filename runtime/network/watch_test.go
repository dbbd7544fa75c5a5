//go:build kernel

package network

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

func TestWatchLinks(t *testing.T) {
	t.Parallel()
	p := open(t)
	addr := netip.MustParseAddr("10.64.0.1")
	inHostNS(t, func() {
		ns, err := netns.Get()
		if err != nil {
			t.Error(err)
			return
		}
		defer ns.Close()
		ctx, stop := context.WithCancel(t.Context())
		events := make(chan string, 1024)
		done := make(chan error, 1)
		go func() {
			done <- onThrowawayThread(func() error {
				if err := netns.Set(ns); err != nil {
					return err
				}
				return WatchLinks(ctx, func(link string, addr netip.Addr) { events <- link + addr.String() })
			})
		}()
		for name, tt := range map[string]struct {
			fault func() error
			want  string
		}{
			"link down":     {func() error { return netlink.LinkSetDown(link(t, "a")) }, LinkName("a") + "invalid IP"},
			"link deleted":  {func() error { return netlink.LinkDel(link(t, "a")) }, LinkName("a") + "invalid IP"},
			"route deleted": {func() error { return netlink.RouteDel(routeTo(addr, link(t, "a").Attrs().Index)) }, "10.64.0.1"},
		} {
			for seen := false; !seen; { // repeat until WatchLinks has subscribed
				setupPod(t, p, "a", addr.String())
				if err := tt.fault(); err != nil {
					t.Errorf("%s: %v", name, err)
					break
				}
				for timeout := time.After(50 * time.Millisecond); !seen; {
					select {
					case got := <-events:
						seen = got == tt.want
						continue
					case <-timeout:
					}
					break
				}
			}
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
