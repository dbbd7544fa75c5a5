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

func TestWhatIsTornIsTold(t *testing.T) {
	t.Parallel()
	p := open(t)
	addr := netip.MustParseAddr("10.64.0.1")
	onMachine(t, func() {
		ns, err := netns.Get()
		if err != nil {
			t.Error(err)
			return
		}
		defer ns.Close()
		ctx, stop := context.WithCancel(t.Context())
		told, done := make(chan string, 1024), make(chan error, 1)
		go func() {
			done <- onThrowawayThread(func() error {
				if err := netns.Set(ns); err != nil {
					return err
				}
				return WatchLinks(ctx, func(link string, addr netip.Addr) { told <- link + addr.String() })
			})
		}()
		for what, tt := range map[string]struct {
			ruin func() error
			want string
		}{
			"a link that is set down": {func() error { return netlink.LinkSetDown(link(t, "a")) }, LinkName("a") + "invalid IP"},
			"a link that is deleted":  {func() error { return netlink.LinkDel(link(t, "a")) }, LinkName("a") + "invalid IP"},
			"a route that is deleted": {func() error { return netlink.RouteDel(routeTo(addr, link(t, "a").Attrs().Index)) }, "10.64.0.1"},
		} {
			for heard := false; !heard; { // until it listens
				wired(t, p, "a", addr.String())
				if err := tt.ruin(); err != nil {
					t.Errorf("%s: %v", what, err)
					break
				}
				for over := time.After(50 * time.Millisecond); !heard; {
					select {
					case got := <-told:
						heard = got == tt.want
						continue
					case <-over:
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
