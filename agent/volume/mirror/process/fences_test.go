package process

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// A fencedPod uses the volumes a and b. Its cgroup is a plain directory.
type fencedPod struct {
	*fences
	t      *testing.T
	groups []string
}

var later = shim.SinceBoot() + time.Hour

func newFencedPod(t *testing.T) *fencedPod {
	t.Helper()
	p := &fencedPod{newFences(shim.Dir(t.TempDir()), slog.New(slog.DiscardHandler)), t, []string{t.TempDir()}}
	p.grant("a", 1, mirror.Forever)
	p.grant("b", 1, later)
	if err := p.start(1, 1); err != nil {
		t.Fatal(err)
	}
	p.setProcesses("42\n")
	return p
}

func (p *fencedPod) start(a, b uint64) error {
	return p.add("pod", p.groups, map[string]uint64{"a": a, "b": b})
}

func (p *fencedPod) grant(volume string, epoch uint64, until time.Duration) {
	p.t.Helper()
	if err := p.renew(volume, epoch, until); err != nil {
		p.t.Fatal(err)
	}
}

func (p *fencedPod) setProcesses(pids string) {
	p.t.Helper()
	if err := os.WriteFile(filepath.Join(p.groups[0], "cgroup.procs"), []byte(pids), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

func (p *fencedPod) expect(freeze, kill time.Duration) {
	p.t.Helper()
	if l, err := p.shim.ReadLease("pod"); err != nil || l.Freeze != freeze || l.Kill != kill {
		p.t.Errorf("got lease %+v, %v, want a freeze at %v and a kill at %v", l, err, freeze, kill)
	}
}

func TestPodHasEarliestLeaseOfItsVolumes(t *testing.T) {
	t.Parallel()
	p := newFencedPod(t)
	p.expect(later, mirror.Forever)
	p.grant("a", 1, 1)
	p.grant("b", 1, mirror.Forever)
	p.expect(1, mirror.Forever)
	if p.start(1, 1) == nil {
		t.Error("a container may start although a lease has expired")
	}
	p.grant("a", 1, later)
	p.expect(later, mirror.Forever)
}

func TestPodDoesNotOutliveEpoch(t *testing.T) {
	t.Parallel()
	p := newFencedPod(t)
	p.grant("b", 1, 0)
	p.grant("b", 2, later)
	p.grant("a", 1, later)
	p.expect(0, 0)
	if p.start(1, 2) == nil {
		t.Error("the Pod got a new lease while its old processes exist")
	}
	p.setProcesses("")
	if p.start(1, 1) == nil {
		t.Error("the Pod got a lease for the mount of an earlier epoch")
	}
	p.expect(0, 0)
	if err := p.start(1, 2); err != nil {
		t.Fatal(err)
	}
	p.expect(later, mirror.Forever)
}

func TestPodDoesNotOutliveProcess(t *testing.T) {
	t.Parallel()
	p := newFencedPod(t)
	p.fences = newFences(p.shim, slog.New(slog.DiscardHandler))
	p.expect(0, 0)
	p.grant("a", 2, later)
	p.grant("b", 2, later)
	if p.start(2, 2) == nil {
		t.Error("the Pod got a new lease while its old processes exist")
	}
}

func TestRemovedLeaseIsNotRenewed(t *testing.T) {
	t.Parallel()
	p := newFencedPod(t)
	if err := p.shim.RemoveLease("pod"); err != nil {
		t.Fatal(err)
	}

	p.grant("a", 1, later)
	if p.shim.HasMirrorLease("pod") || len(p.pods) > 0 {
		t.Error("the lease of a removed Pod is still renewed")
	}
}
