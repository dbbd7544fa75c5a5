package ledger_test

import (
	"testing"

	"github.com/skein-dev/skein/agent/scheduling/ledger"
)

// The disk has 1,000 bytes, of which 900 are allocatable and 100 are headroom.
const allocatable = 900

func report(free int64, images map[string]int64) ledger.Measurement {
	return ledger.Measurement{Source: ledger.Report, Size: 1000, Free: free, Images: images}
}

func wantFree(t *testing.T, l *ledger.Ledger, when string, want int64) {
	t.Helper()
	if got := l.Balance("n1", allocatable).Free; got != want {
		t.Errorf("%s: %d bytes are free, want %d", when, got, want)
	}
}

func TestImageCountsOnce(t *testing.T) {
	l := ledger.New(func() {})
	l.Measure("n1", report(1000, nil))
	wantFree(t, l, "empty", 900)

	l.Put("v", ledger.Share{Node: "n2", Kind: ledger.Primary, Bytes: 300}, ledger.Share{Node: "n1", Kind: ledger.Mirror, Bytes: 300})
	wantFree(t, l, "placed", 600)
	l.Measure("n1", report(900, map[string]int64{"v": 100}))
	wantFree(t, l, "partly allocated", 600)
	l.Measure("n1", report(700, map[string]int64{"v": 300}))
	wantFree(t, l, "allocated", 600)
	l.Measure("n1", report(650, map[string]int64{"v": 300}))
	wantFree(t, l, "with snapshots", 550)

	l.Put("v", ledger.Share{Node: "n1", Kind: ledger.Mirror, Bytes: 400})
	wantFree(t, l, "grown", 450)

	l.Put("v")
	wantFree(t, l, "deleted, but not released yet", 550)
	l.Measure("n1", report(930, map[string]int64{"v": 20}))
	wantFree(t, l, "released", 830)
	if got := l.Covered("n1", "v"); got != 20 {
		t.Errorf("the retained volume has %d bytes, want 20", got)
	}
}

func TestDirectories(t *testing.T) {
	l := ledger.New(func() {})
	l.Put("v", ledger.Share{Node: "n1", Kind: ledger.Directory, Bytes: 300})
	l.Put("other", ledger.Share{Node: "n1", Kind: ledger.Replica, Bytes: 10})
	l.Measure("n1", report(500, nil))
	l.SetUsage("n1", ledger.Usage{Volumes: map[string]int64{"v": 100}, Deleted: 50})

	want := ledger.Balance{Free: 190, Promised: 200, ForDirectories: 350, ForData: 420}
	if got := l.Balance("n1", allocatable); got != want || l.Promised("v") != 200 {
		t.Errorf("the balance is %+v with %d bytes promised to the volume, want %+v", got, l.Promised("v"), want)
	}
	if got := l.Balance("n1", 400).ForDirectories; got != 100 {
		t.Errorf("with 400 allocatable bytes, directories can get %d, want 100", got)
	}
}

func TestNodeWithoutReports(t *testing.T) {
	l := ledger.New(func() {})
	if got := l.Balance("n1", 0).Free; got != ledger.Unlimited {
		t.Errorf("a disk of unknown size has %d bytes", got)
	}

	l.Put("old", ledger.Share{Node: "n1", Kind: ledger.Mirror, Bytes: 300, Settled: true})
	l.Put("new", ledger.Share{Node: "n1", Kind: ledger.Mirror, Bytes: 200})
	wantFree(t, l, "unmeasured", 400)

	gossip := ledger.Measurement{Source: ledger.Gossip, Free: 700}
	l.Measure("n1", gossip)
	wantFree(t, l, "gossip", 410)

	l.Measure("n1", report(450, map[string]int64{"old": 300, "new": 200}))
	l.Measure("n1", gossip)
	wantFree(t, l, "gossip after a report", 350)

	l.Lower("n1", 400)
	l.Lower("n1", 900)
	wantFree(t, l, "lowered", 300)

	l.Forget("n1")
	wantFree(t, l, "forgotten", 400)
}

func TestGainsAreAnnounced(t *testing.T) {
	gains := 0
	l := ledger.New(func() { gains++ })
	share := ledger.Share{Node: "n1", Kind: ledger.Primary, Bytes: 300}

	l.Measure("n1", report(900, nil))
	l.Put("v", share)
	l.Put("v", share)
	l.Measure("n1", report(600, map[string]int64{"v": 300}))
	if gains != 0 {
		t.Errorf("using space announced %d gains", gains)
	}

	l.Put("v")
	l.Measure("n1", report(900, nil))
	if gains != 2 {
		t.Errorf("a deletion and its measurement announced %d gains, want 2", gains)
	}
}

func TestSetUsedChangesOneVolume(t *testing.T) {
	l := ledger.New(func() {})
	l.SetUsage("n1", ledger.Usage{Volumes: map[string]int64{"old": 100}})
	snapshot := ledger.New(func() {})
	snapshot.CopyMeasurements(l)

	l.SetUsed("n1", "new", 50)
	if l.Used("n1", "old") != 100 || l.Used("n1", "new") != 50 {
		t.Errorf("the volumes have %d and %d bytes, want 100 and 50", l.Used("n1", "old"), l.Used("n1", "new"))
	}
	if got := snapshot.Used("n1", "new"); got != 0 {
		t.Errorf("an earlier copy of the ledger has %d bytes for the new volume", got)
	}
}
