package service

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

// When another host on the network is found to use an address, the address is not allocated again
// for a backoff period. The period equals the age of the conflict, within these bounds. Each new
// attempt writes to the Raft log twice.
const (
	conflictRetry    = 30 * time.Second
	maxConflictRetry = 10 * time.Minute
)

// conflicts are the pool addresses that other hosts on the network use.
type conflicts map[netip.Addr]networking.AddressConflict

// update applies the probe results that nodes have sent with their lease requests. It returns the
// uses that remain, and those that have a new conflict.
//
// An unverified address with a conflict is released, so that its Service can get another address.
// An address that is already in service stays allocated, because clients depend on it.
func (c conflicts) update(uses []object.AddressUse, reports map[netip.Addr]leaseRequest, now time.Time) (kept, found []object.AddressUse) {
	for _, u := range uses {
		switch report := reports[u.Address]; {
		case report.generation != u.Generation:
		case report.conflict != "":
			isNew := c[u.Address].MAC != report.conflict
			if isNew {
				found = append(found, u)
			}
			if isNew || u.Unverified {
				first := c[u.Address].FirstSeen
				if isNew {
					first = controller.Stamp(now)
				}
				c[u.Address] = networking.AddressConflict{Address: u.Address, MAC: report.conflict, FirstSeen: first, Seen: controller.Stamp(now)}
			}
			if u.Unverified {
				continue
			}
		case report.held:
			u.Unverified = false
			delete(c, u.Address)
		}
		kept = append(kept, u)
	}
	return kept, found
}

// exclude adds the unused addresses with a recent conflict to in.excluded. Addresses with an older
// conflict move to the end of their pool, so that they are probed again only when they are needed.
func (c conflicts) exclude(in *assignment, now time.Time) {
	for addr, conflict := range c {
		inUse := slices.ContainsFunc(in.current, func(u object.AddressUse) bool { return u.Address == addr })
		backoff := min(max(conflict.Seen.Sub(conflict.FirstSeen.Time), conflictRetry), maxConflictRetry)
		if !inUse && in.excluded[addr] == "" && now.Sub(conflict.Seen.Time).Abs() < backoff {
			in.excluded[addr] = conflict.String()
		}
	}
	if len(c) == 0 {
		return
	}
	for _, p := range in.pools {
		slices.SortStableFunc(p.addrs, func(a, b netip.Addr) int { return c[a].Seen.Compare(c[b].Seen.Time) })
	}
}

// inPool returns the conflicts of a pool, sorted by address.
func (c conflicts) inPool(p pool) []networking.AddressConflict {
	var out []networking.AddressConflict
	for _, addr := range slices.SortedFunc(maps.Keys(c), netip.Addr.Compare) {
		if slices.Contains(p.addrs, addr) {
			out = append(out, c[addr])
		}
	}
	return out
}
