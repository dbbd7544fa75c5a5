package dataplane

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// repairInterval is how often the kernel state is compared with the desired state when no change is
// reported.
const (
	repairInterval      = time.Minute
	repairRetryInterval = time.Second // after a failure
	// After a change of routes, the loop pauses for repairPace times as long as the repair took.
	repairPace     = 20
	maxRepairPause = 3 * time.Second
)

// repairLoop reverts changes that other programs make to the kernel state. Reading the table is
// costly, so a change of routes, which every new node causes, does not check it.
func (t *DataPlane) repairLoop(ctx context.Context, tableChanged, overlayChanged <-chan struct{}) error {
	timer := time.NewTimer(repairRetryInterval)
	defer timer.Stop()
	for {
		checkTable := true
		select {
		case <-ctx.Done():
			return nil
		case <-tableChanged:
			t.floating.reannounce()
		case <-overlayChanged:
			t.floating.reannounce()
			checkTable = false
		case <-t.mtuChanged:
			t.repairPods("", netip.Addr{}) // preparing a sandbox again applies the MTU
			continue
		case <-t.tableFailed:
			timer.Reset(repairRetryInterval)
			continue
		case <-timer.C:
		}
		wait := repairInterval
		start := time.Now()
		t.mu.Lock()
		if !t.initialized {
			t.initialize(ctx)
			wait = repairRetryInterval
		} else {
			t.setOverlay(ctx)
			if checkTable && !t.repairTable(ctx) {
				wait = repairRetryInterval
			}
			if peers := t.returnPeers(); !samePeers(peers, t.peers) {
				t.peers = peers
				t.change(ctx, &loadbalancer.Change{Peers: &peers}, nil)
			}
			if tunnels := t.tunneled(); !slices.Equal(tunnels, t.tunnels) {
				t.tunnels = tunnels
				t.change(ctx, &loadbalancer.Change{Tunneled: &tunnels}, nil)
			}
			t.updateTopology()
			if t.tableErr == nil {
				t.updateRelay() // the format may have changed
			}
		}
		t.mu.Unlock()
		if checkTable {
			timer.Reset(wait)
			continue
		}
		// While many nodes join, their routes and MAC addresses change constantly. Batch the changes.
		select {
		case <-ctx.Done():
		case <-time.After(min(repairPace*time.Since(start), maxRepairPause)):
		}
	}
}

// repairTable restores the Service table if necessary. It returns false if it must be retried.
func (t *DataPlane) repairTable(ctx context.Context) bool {
	if t.tableErr != nil {
		return t.writeTable(ctx)
	}

	repaired, err := t.cfg.Table.Repair(ctx)
	if err != nil && ctx.Err() == nil {
		t.log.Error("failed to repair Service table", "err", err)
		t.tableErr = err
		return false
	}
	if repaired {
		t.log.Warn("Service table was modified by another program and has been restored")
	}
	return true
}

// watchLinks requests a repair of local Pods whose links are changed by another program.
func (t *DataPlane) watchLinks(ctx context.Context, _ func()) error {
	return t.cfg.Links(ctx, t.repairPods)
}

// repairPods requests a repair of the Pods with the given link or address, or of all Pods if
// neither is set.
func (t *DataPlane) repairPods(link string, addr netip.Addr) {
	var uids []string
	t.mu.Lock()
	for uid, l := range t.localPods {
		if l.Link == link || l.Addr == addr || link == "" && !addr.IsValid() {
			uids = append(uids, uid)
		}
	}
	t.mu.Unlock()
	for _, uid := range uids {
		t.cfg.RepairPod(uid)
	}
}
