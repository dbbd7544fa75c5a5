package dataplane

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// mendEvery is how often the kernel is compared with what was written, though nobody
// has told of a change.
const (
	mendEvery = time.Minute
	mendSoon  = time.Second // after what did not work
)

// mend repairs what others have changed.
func (t *DataPlane) mend(ctx context.Context, told <-chan struct{}) error {
	timer := time.NewTimer(mendSoon)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-told:
			t.floating.again()
		case <-t.resized:
			t.torn("", netip.Addr{}) // preparing a sandbox again applies the MTU
			continue
		case <-timer.C:
		}
		wait := mendEvery
		t.mu.Lock()
		if !t.begun {
			t.begin(ctx)
			wait = mendSoon
		} else {
			t.setOverlay(ctx)
			if repaired, err := t.cfg.Table.Repair(ctx); err != nil && ctx.Err() == nil {
				t.log.Error("cannot repair the table of Services", "err", err)
				wait = mendSoon
			} else if repaired {
				t.log.Warn("somebody else has changed the table of Services; it was written anew")
			}
			if peers := t.whoReturns(); !samePeers(peers, t.peers) {
				t.peers = peers
				t.change(ctx, &loadbalancer.Change{Peers: &peers}, nil)
			}
			if tunnels := t.tunneled(); !slices.Equal(tunnels, t.tunnels) {
				t.tunnels = tunnels
				t.change(ctx, &loadbalancer.Change{Tunneled: &tunnels}, nil)
			}
			t.updateTopology()
		}
		t.mu.Unlock()
		timer.Reset(wait)
	}
}

// watchLinks has Pods of this machine made whole whose links another program changes.
func (t *DataPlane) watchLinks(ctx context.Context, _ func()) error {
	return t.cfg.Links(ctx, t.torn)
}

// torn finds out whose a link or an address is; with neither, all are meant.
func (t *DataPlane) torn(link string, addr netip.Addr) {
	var uids []string
	t.mu.Lock()
	for uid, l := range t.here {
		if l.Link == link || l.Addr == addr || link == "" && !addr.IsValid() {
			uids = append(uids, uid)
		}
	}
	t.mu.Unlock()
	for _, uid := range uids {
		t.cfg.Torn(uid)
	}
}
