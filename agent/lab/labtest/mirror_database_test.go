//go:build lab

package labtest

import (
	"flag"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

var (
	mirrorCuts       = flag.Int("mirror-cuts", 4, "power cuts in each TestMirroredDatabase test")
	mirrorPartitions = flag.Int("mirror-partitions", 2, "partitions in each TestMirroredDatabase test")
)

// A shopVolume is how a shop gets its volume on a cluster that mirrors by default.
type shopVolume struct {
	claim claimManifest
	thin  bool
}

var (
	thinByDefault   = shopVolume{claim: claimWithoutClass, thin: true}
	reservedByClass = shopVolume{claim: mirroredClaim}
)

func TestMirroredDatabasePostgreSQL(t *testing.T) { testMirroredDatabase(t, postgres, thinByDefault) }

func TestMirroredDatabaseSQLite(t *testing.T) { testMirroredDatabase(t, sqlite, reservedByClass) }

func TestMirroredDatabaseRedis(t *testing.T) { testMirroredDatabase(t, redis, reservedByClass) }

// roles are the nodes that a fault can hit.
type roles struct{ primary, mirror, leader string }

// A shopFault is a fault that lasts until undo, if there is one, and "lab heal" have run.
type shopFault struct {
	name   string
	inject func(s *webShop, r roles) (undo func())
	outage bool // the shop need not work before the fault is undone
}

var powerCuts = []shopFault{
	{name: "power cut of the primary", inject: func(s *webShop, r roles) func() { s.lab.lab("kill", r.primary); return nil }},
	{name: "power cut of the mirror", inject: func(s *webShop, r roles) func() { s.lab.lab("kill", r.mirror); return nil }},
	{name: "power cut of the leader", inject: func(s *webShop, r roles) func() { s.lab.lab("kill", r.leader); return nil }},
	{name: "power cut of all nodes", outage: true, inject: func(s *webShop, _ roles) func() {
		for _, i := range rand.Perm(len(threeNodes)) {
			s.killUnpredicted("all nodes fail together", threeNodes[i])
		}
		return nil
	}},
}

var partitions = []shopFault{
	{name: "primary isolated", inject: func(s *webShop, r roles) func() { s.isolate(r.primary); return nil }},
	{name: "primary cannot send", inject: func(s *webShop, r roles) func() {
		a, b := s.dropPackets(r.primary, r.mirror), s.dropPackets(r.primary, s.other(r.primary, r.mirror))
		return func() { a(); b() }
	}},
	{name: "mirror isolated", inject: func(s *webShop, r roles) func() { s.isolate(r.mirror); return nil }},
	{name: "primary cannot receive", inject: func(s *webShop, r roles) func() {
		a, b := s.dropPackets(r.mirror, r.primary), s.dropPackets(s.other(r.primary, r.mirror), r.primary)
		return func() { a(); b() }
	}},
	{name: "leader isolated", inject: func(s *webShop, r roles) func() { s.isolate(r.leader); return nil }},
	// If the mirror is the leader, the primary cannot record that it has lost the mirror.
	{name: "mirror cannot send to the primary", outage: true, inject: func(s *webShop, r roles) func() {
		defer time.Sleep(5 * time.Second) // longer than a lease
		return s.dropPackets(r.mirror, r.primary)
	}},
}

func (l *lab) isolate(node string) {
	l.Helper()
	first := l.other(node)
	l.lab("partition", node, first+","+l.other(node, first))
}

// testMirroredDatabase injects faults under load. It runs no command that changes the cluster.
func testMirroredDatabase(t *testing.T, db database, volume shopVolume) {
	var faults []shopFault
	for i := range *mirrorCuts {
		faults = append(faults, powerCuts[i%len(powerCuts)])
	}
	for i := range *mirrorPartitions {
		faults = append(faults, partitions[i%len(partitions)])
	}
	rand.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })

	l := startLab(t, 3, "--disk", "3G")
	l.turnOnMirrorDefault()
	s := l.openShopWithClaim(db, volume.claim)
	s.awaitInSync()
	if r := s.record(threeNodes...); r.Thin != volume.thin {
		t.Fatalf("got the record %+v, want Thin to be %t", r, volume.thin)
	}

	times := map[string][]time.Duration{}
	for round, f := range faults {
		var r roles
		r.primary, r.mirror = s.settle()
		r.leader = s.awaitCluster()
		if round%10 == 9 {
			s.checkCopies()
			s.awaitOrders()
		}
		if round%10 == 4 { // the bitmaps are cleared every 15 s
			time.Sleep(10*time.Second + rand.N(10*time.Second))
		}
		t.Logf("%s round %d of %d: %s, with %+v", time.Now().Format(time.TimeOnly), round+1, len(faults), f.name, r)
		start := time.Now()
		undo := f.inject(s, r)
		if !f.outage {
			first := s.awaitOrders()
			s.verify()
			times[f.name+", until a write"] = append(times[f.name+", until a write"], first.acked.Sub(start))
			if started := s.startedAt(first.node); started.After(start) {
				times[f.name+", until a container starts"] = append(times[f.name+", until a container starts"], started.Sub(start))
			}
		}
		if undo != nil {
			undo()
		}
		s.lab.lab("heal")
	}
	s.settle()
	s.checkCopies()
	for _, what := range slices.Sorted(maps.Keys(times)) {
		d := slices.Sorted(slices.Values(times[what]))
		t.Logf("%s: median %.1f s, longest %.1f s, of %d", what, d[len(d)/2].Seconds(), d[len(d)-1].Seconds(), len(d))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	t.Logf("%d orders were acknowledged", len(s.orders))
}

// startedAt returns when the first container of the Pod on a node started, or zero if that is
// unknown.
func (s *webShop) startedAt(node string) time.Time {
	for pod := range strings.FieldsSeq(s.tryOn(node, "get", "pods", "-q", "-l", "app=shop", "--field-selector", "spec.nodeName="+node).out) {
		if nanos, err := strconv.ParseInt(strings.TrimSpace(s.tryOn(node, "logs", pod, "-c", "owner").out), 10, 64); err == nil {
			return time.Unix(0, nanos)
		}
	}
	return time.Time{}
}
