//go:build kernel

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/shim"
)

// A testPod is a process in its own cgroup. The process appends to a file, so the file's size
// counts its progress.
type testPod struct {
	t      *testing.T
	dir    shim.Dir
	group  string
	counts string // file that grows while the process runs
	now    time.Duration
}

// newGroup creates a cgroup that can be frozen, on v1 or v2.
func newGroup(t *testing.T) string {
	t.Helper()
	root := "/sys/fs/cgroup/freezer"
	if _, err := os.Stat(root); errors.Is(err, os.ErrNotExist) {
		root = "/sys/fs/cgroup"
	}
	group, err := os.MkdirTemp(root, "skein-fence-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for range 500 {
			if err := syscall.Rmdir(group); err == nil {
				return
			}
			time.Sleep(2 * time.Millisecond) // wait for killed processes to exit
		}
		t.Errorf("failed to remove cgroup %s", group)
	})
	return group
}

func newTestPod(t *testing.T) *testPod {
	t.Helper()
	p := &testPod{t: t, dir: shim.Dir(t.TempDir()), group: newGroup(t), counts: filepath.Join(t.TempDir(), "counts")}
	for _, dir := range []string{p.dir.Leases(), p.dir.Memory()} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	err := errors.Join(os.WriteFile(p.dir.ShimPID(), fmt.Append(nil, os.Getpid(), "\n"), 0o600), p.dir.WriteFeatures(os.Getpid()))
	if err != nil {
		t.Fatal(err)
	}
	p.startProcess()
	return p
}

// startProcess starts a counting process in the cgroup.
func (p *testPod) startProcess() {
	p.t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "SKEEPER_TEST_ROLE=counter", "SKEEPER_TEST_GROUP="+p.group, "SKEEPER_TEST_COUNTS="+p.counts)
	if err := cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() { _ = cmd.Wait(); close(exited) }()
	p.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		freeze([]string{p.group}, false) // a frozen process does not die
		<-exited
	})
}

// fence returns the fence of a newly started shim, using the Pod's fake clock.
func (p *testPod) fence() *fence {
	f := newFence(p.dir, p.dir.MemoryLeases(), "this-boot")
	f.now = func() time.Duration { return p.now }
	return f
}

func (p *testPod) lease(freeze, kill time.Duration) {
	p.t.Helper()
	l := shim.Lease{Boot: "this-boot", Freeze: freeze, Kill: kill, Groups: []string{p.group}}
	if err := p.dir.WriteLease("pod", l); err != nil {
		p.t.Fatal(err)
	}
}

// frozen reports whether the kernel has frozen the cgroup.
func (p *testPod) frozen() bool {
	v1, _ := os.ReadFile(p.group + "/freezer.state")
	v2, _ := os.ReadFile(p.group + "/cgroup.events")
	return strings.HasPrefix(string(v1), "FROZEN") || strings.Contains(string(v2), "frozen 1")
}

func (p *testPod) count() int64 {
	info, err := os.Stat(p.counts)
	if err != nil {
		return 0
	}
	return info.Size()
}

// expectRunning waits until the count increases.
func (p *testPod) expectRunning(when string) {
	p.t.Helper()
	for before, deadline := p.count(), time.Now().Add(10*time.Second); p.count() <= before; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			p.t.Fatalf("%s: the process is not running", when)
		}
	}
}

// expectStopped waits until the cgroup is frozen or empty. It then verifies that the count stays
// the same for a while, and returns the count.
func (p *testPod) expectStopped(when string) (frozenCount int64) {
	p.t.Helper()
	for deadline := time.Now().Add(10 * time.Second); !p.frozen() && len(shim.Processes([]string{p.group})) > 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			p.t.Fatalf("%s: the cgroup is not frozen", when)
		}
	}
	frozenCount = p.count()
	for deadline := time.Now().Add(100 * time.Millisecond); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if now := p.count(); now != frozenCount {
			p.t.Fatalf("%s: count increased from %d to %d", when, frozenCount, now)
		}
	}
	return frozenCount
}

func TestEarlierOfBothLeasesApplies(t *testing.T) {
	t.Parallel()
	const never = time.Hour
	p := newTestPod(t)
	f := p.fence()
	mirrorLease := func(freeze, kill time.Duration) {
		t.Helper()
		if err := p.dir.WriteMirrorLease("pod", shim.Lease{Boot: "this-boot", Freeze: freeze, Kill: kill, Groups: []string{p.group}}); err != nil {
			t.Fatal(err)
		}
		f.sync(false)
	}
	p.now = 5 * time.Second
	mirrorLease(7*time.Second, never)
	p.expectRunning("only a mirror lease")
	mirrorLease(5*time.Second, never)
	p.expectStopped("the mirror lease has expired")
	p.lease(8*time.Second, 10*time.Second)
	f.sync(false)
	p.expectStopped("only the leader's lease was renewed")
	mirrorLease(never, never)
	p.expectRunning("both leases are valid")

	p.now = 8 * time.Second
	mirrorLease(never, never)
	p.expectStopped("only the mirror lease was renewed")
	p.lease(never, never)
	mirrorLease(0, 0)
	if pids := shim.Processes([]string{p.group}); len(pids) > 0 {
		t.Errorf("processes %v survived the end of the volume's epoch", pids)
	}
}

func TestExpiredLeaseFreezesThenKills(t *testing.T) {
	t.Parallel()
	p := newTestPod(t)
	f := p.fence()
	p.lease(8*time.Second, 10*time.Second)
	p.now = 5 * time.Second
	if next := f.sync(true); next > time.Second {
		t.Errorf("next sync in %v, want at most 1s", next)
	}
	p.expectRunning("valid lease")

	p.now = 8 * time.Second
	f.sync(false)
	p.expectStopped("not renewed")
	p.lease(12*time.Second, 14*time.Second)
	f.sync(false)
	p.expectRunning("renewed while frozen")

	p.now = 12 * time.Second
	f.sync(false)
	frozenCount := p.expectStopped("not renewed again")
	p.now = 14 * time.Second
	f.sync(false)
	if pids := shim.Processes([]string{p.group}); len(pids) > 0 {
		t.Errorf("processes %v survived the lease", pids)
	}
	if now := p.expectStopped("killed"); now != frozenCount {
		t.Errorf("count increased from %d to %d between the freeze and the kill", frozenCount, now)
	}

	p.startProcess() // simulates a start that hung until now
	for deadline := time.Now().Add(200 * time.Millisecond); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		f.sync(false)
	}
	if now := p.count(); now != frozenCount {
		t.Errorf("a process started after expiry counted from %d to %d", frozenCount, now)
	}
	p.lease(time.Hour, 2*time.Hour)
	f.sync(false)
	p.startProcess()
	p.expectRunning("new lease")
}

func TestFreezeByLeaseIsPublished(t *testing.T) {
	t.Parallel()
	p := newTestPod(t)
	expect := func(when string, start, end time.Duration) {
		t.Helper()
		want := shim.LeaseFreeze{Start: start, End: end}
		if got := p.dir.ReadLeaseFreeze("pod"); got != want {
			t.Errorf("%s: got %+v, want %+v", when, got, want)
		}
	}
	f := p.fence()
	p.lease(8*time.Second, time.Hour)
	p.now = 5 * time.Second
	f.sync(true)
	expect("valid lease", 0, 0)

	p.now = 9 * time.Second
	f.sync(false)
	expect("expired lease", 9*time.Second, 0)

	p.now = 15 * time.Second
	f = p.fence()
	f.sync(true)
	expect("new shim", 9*time.Second, 0)

	p.lease(20*time.Second, time.Hour)
	f.sync(false)
	expect("renewed lease", 9*time.Second, 15*time.Second)

	p.now = 21 * time.Second
	f.sync(false)
	expect("second expiry", 21*time.Second, 0)

	p.now = 22 * time.Second
	p.lease(30*time.Second, time.Hour)
	p.fence().sync(true)
	expect("renewed while no shim ran", 21*time.Second, 22*time.Second)

	if err := p.dir.RemoveLease("pod"); err != nil {
		t.Fatal(err)
	}
	expect("removed lease", 0, 0)
}

func TestNewShimEnforcesExistingLease(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		frozen      bool // by the previous shim
		now         time.Duration
		wantRunning bool
	}{
		"frozen and expired":          {frozen: true, now: 11 * time.Second},
		"running and expired":         {now: 11 * time.Second},
		"frozen before the kill time": {frozen: true, now: 9 * time.Second},
		"frozen and renewed":          {frozen: true, now: 7 * time.Second, wantRunning: true},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestPod(t)
			p.expectRunning("at the start")
			p.lease(8*time.Second, 10*time.Second)
			before := int64(-1)
			if tt.frozen {
				p.now = 8 * time.Second
				p.fence().sync(true)
				before = p.expectStopped("frozen by the previous shim")
			}
			p.now = tt.now
			p.fence().sync(true)
			if tt.wantRunning {
				p.expectRunning("lease is valid")
				return
			}
			if after := p.expectStopped("lease has lapsed"); tt.frozen && after != before {
				t.Errorf("count increased from %d to %d while the shim was replaced", before, after)
			}
			if pids := shim.Processes([]string{p.group}); tt.now >= 10*time.Second && len(pids) > 0 {
				t.Errorf("processes %v survived", pids)
			}
		})
	}
}

func TestLeaseFromPreviousBootIsIgnored(t *testing.T) {
	t.Parallel()
	p := newTestPod(t)
	p.lease(time.Second, 2*time.Second)
	f := newFence(p.dir, p.dir.MemoryLeases(), "another-boot")
	f.now = func() time.Duration { return time.Hour }
	f.sync(true)
	p.expectRunning("lease from a previous boot")
}

// After a downgrade, an older agent writes its leases to disk. A stale lease that a newer agent
// left in memory must not kill the Pod. Neither must a stale lease on disk if the lease in memory
// is current.
func TestLaterLeaseWins(t *testing.T) {
	t.Parallel()
	p := newTestPod(t)
	p.lease(8*time.Second, 10*time.Second)
	old := filepath.Join(p.dir.Leases(), "pod")
	text, err := os.ReadFile(filepath.Join(p.dir.MemoryLeases(), "pod"))
	if err != nil {
		t.Fatal(err)
	}
	later := strings.NewReplacer("8000000000", "18000000000", "10000000000", "20000000000").Replace(string(text))
	if err := atomicfile.WriteUnsynced(old, []byte(later)); err != nil {
		t.Fatal(err)
	}
	p.now = 12 * time.Second
	fences := []*fence{p.fence(), newFence(p.dir, p.dir.Leases(), "this-boot")}
	fences[1].now = fences[0].now
	for _, f := range fences {
		f.sync(true)
	}
	p.expectRunning("later lease on disk")
	p.lease(28*time.Second, 30*time.Second)
	if _, err := os.Stat(old); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the on-disk lease was not removed: %v", err)
	}
	p.now = 22 * time.Second
	for _, f := range fences {
		f.sync(false)
	}
	p.expectRunning("later lease in memory")
}

func TestLeaseRenewedDuringEnforce(t *testing.T) {
	t.Parallel()
	p := newTestPod(t)
	p.expectRunning("at the start")
	f := p.fence()
	p.lease(time.Second, 2*time.Second)
	old, err := p.dir.ReadLease("pod")
	if err != nil {
		t.Fatal(err)
	}
	p.now = 3 * time.Second
	p.lease(time.Hour, 2*time.Hour)
	f.enforce("pod", old, false)
	f.sync(false)
	p.expectRunning("after the renewal")
}

// settle lets a fence resync until it no longer reads the leases.
func (p *testPod) settle(f *fence) {
	p.t.Helper()
	for range 3 {
		p.now += resyncInterval
		f.resync()
	}
	if f.syncedAt == p.now {
		p.t.Fatal("the fence keeps reading leases that have not changed")
	}
}

func TestResyncEnforcesUnchangedLeaseOnTime(t *testing.T) {
	t.Parallel()
	const end = 10*time.Second + 300*time.Millisecond
	p := newTestPod(t)
	f := p.fence()
	p.lease(end, time.Hour)
	p.settle(f)

	for p.now < end {
		p.now += f.resync()
	}
	if p.now != end {
		t.Errorf("the fence wakes at %v, want %v", p.now, end)
	}
	p.expectRunning("before the lease has ended")
	f.resync()
	p.expectStopped("the lease has ended")
}

func TestResyncFindsChangeWithoutEvent(t *testing.T) {
	t.Parallel()
	p := newTestPod(t)
	f := p.fence()
	p.lease(time.Hour, time.Hour)
	p.settle(f)

	// The fake clock has advanced, but that of the file system may not have.
	for before := stampOf(f.leases); stampOf(f.leases) == before; {
		p.lease(p.now, time.Hour)
	}
	f.resync()
	p.expectStopped("the lease was shortened")
}

func TestResyncFindsChangeWithSameStamp(t *testing.T) {
	t.Parallel()
	p := newTestPod(t)
	f := p.fence()
	p.lease(time.Hour, time.Hour)
	p.now = time.Minute
	f.resync()

	p.lease(p.now, time.Hour)
	f.stamp = stampOf(f.leases)
	p.now += resyncInterval
	f.resync()
	p.expectStopped("the lease was shortened just after a sync")
}
