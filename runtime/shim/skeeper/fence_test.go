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

	"github.com/skein-dev/skein/internal/atomicfile"
	"github.com/skein-dev/skein/runtime/shim"
)

// A ward is a Pod of one process that counts, in a control group of its own.
type ward struct {
	t      *testing.T
	dir    shim.Dir
	group  string
	counts string // file that grows while it runs
	now    time.Duration
}

// newGroup makes a group that can be frozen, by either version of cgroups.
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
			time.Sleep(2 * time.Millisecond) // until what was killed has gone
		}
		t.Errorf("group %s cannot be removed", group)
	})
	return group
}

func newWard(t *testing.T) *ward {
	t.Helper()
	w := &ward{t: t, dir: shim.Dir(t.TempDir()), group: newGroup(t), counts: filepath.Join(t.TempDir(), "counts")}
	for _, dir := range []string{w.dir.Leases(), w.dir.Memory()} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	err := errors.Join(os.WriteFile(w.dir.ShimPID(), fmt.Append(nil, os.Getpid(), "\n"), 0o600), w.dir.WriteFeatures(os.Getpid()))
	if err != nil {
		t.Fatal(err)
	}
	w.begin()
	return w
}

// begin starts a process in the group.
func (w *ward) begin() {
	w.t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "SKEEPER_TEST_ROLE=ward", "SKEEPER_TEST_GROUP="+w.group, "SKEEPER_TEST_COUNTS="+w.counts)
	if err := cmd.Start(); err != nil {
		w.t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	w.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		freeze([]string{w.group}, false) // what is frozen does not die
		<-ended
	})
}

// shim is a shim that has just begun, whose clock is the ward's.
func (w *ward) keeper() *fence {
	f := newFence(w.dir, w.dir.MemoryLeases(), "this-boot")
	f.now = func() time.Duration { return w.now }
	return f
}

func (w *ward) lease(freeze, kill time.Duration) {
	w.t.Helper()
	l := shim.Lease{Boot: "this-boot", Freeze: freeze, Kill: kill, Groups: []string{w.group}}
	if err := w.dir.WriteLease("pod", l); err != nil {
		w.t.Fatal(err)
	}
}

// frozen tells what the kernel says.
func (w *ward) frozen() bool {
	v1, _ := os.ReadFile(w.group + "/freezer.state")
	v2, _ := os.ReadFile(w.group + "/cgroup.events")
	return strings.HasPrefix(string(v1), "FROZEN") || strings.Contains(string(v2), "frozen 1")
}

func (w *ward) count() int64 {
	info, err := os.Stat(w.counts)
	if err != nil {
		return 0
	}
	return info.Size()
}

// runs waits until it counts on.
func (w *ward) runs(when string) {
	w.t.Helper()
	for before, end := w.count(), time.Now().Add(10*time.Second); w.count() <= before; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			w.t.Fatalf("%s: it does not run", when)
		}
	}
}

// stands waits until the kernel says that all is frozen, or nothing is left, and
// looks for a while whether it counts on.
func (w *ward) stands(when string) (at int64) {
	w.t.Helper()
	for end := time.Now().Add(10 * time.Second); !w.frozen() && len(pidsIn([]string{w.group})) > 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			w.t.Fatalf("%s: it is not frozen", when)
		}
	}
	at = w.count()
	for end := time.Now().Add(100 * time.Millisecond); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if now := w.count(); now != at {
			w.t.Fatalf("%s: it counted on from %d to %d", when, at, now)
		}
	}
	return at
}

func TestALeaseThatRunsOutFreezesAndThenKills(t *testing.T) {
	t.Parallel()
	w := newWard(t)
	f := w.keeper()
	w.lease(8*time.Second, 10*time.Second)
	w.now = 5 * time.Second
	if next := f.look(true); next > time.Second {
		t.Errorf("it looks again after %v, want a second at most", next)
	}
	w.runs("under a lease")

	w.now = 8 * time.Second
	f.look(false)
	w.stands("not renewed")
	w.lease(12*time.Second, 14*time.Second)
	f.look(false)
	w.runs("renewed while frozen")

	w.now = 12 * time.Second
	f.look(false)
	at := w.stands("not renewed again")
	w.now = 14 * time.Second
	f.look(false)
	if pids := pidsIn([]string{w.group}); len(pids) > 0 {
		t.Errorf("%v live on after the lease", pids)
	}
	if now := w.stands("killed"); now != at {
		t.Errorf("it counted from %d to %d between being frozen and dying", at, now)
	}

	w.begin() // a start that hung until now
	for end := time.Now().Add(200 * time.Millisecond); time.Now().Before(end); time.Sleep(time.Millisecond) {
		f.look(false)
	}
	if now := w.count(); now != at {
		t.Errorf("what came after the lease counted from %d to %d", at, now)
	}
	w.lease(time.Hour, 2*time.Hour)
	f.look(false)
	w.begin()
	w.runs("a new lease")
}

func TestAShimThatBeginsFindsALeaseThatHasRunOut(t *testing.T) {
	t.Parallel()
	for name, fate := range map[string]struct {
		frozen bool // by the shim before
		now    time.Duration
		lives  bool
	}{
		"frozen, and over":              {frozen: true, now: 11 * time.Second},
		"running, and over":             {now: 11 * time.Second},
		"frozen, and not over":          {frozen: true, now: 9 * time.Second},
		"frozen, and renewed meanwhile": {frozen: true, now: 7 * time.Second, lives: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWard(t)
			w.runs("to begin with")
			w.lease(8*time.Second, 10*time.Second)
			before := int64(-1)
			if fate.frozen {
				w.now = 8 * time.Second
				w.keeper().look(true)
				before = w.stands("frozen by the shim before")
			}
			w.now = fate.now
			w.keeper().look(true)
			if fate.lives {
				w.runs("its lease lasts")
				return
			}
			if after := w.stands("its lease is over"); fate.frozen && after != before {
				t.Errorf("it counted from %d to %d while shims changed", before, after)
			}
			if pids := pidsIn([]string{w.group}); fate.now >= 10*time.Second && len(pids) > 0 {
				t.Errorf("%v live on", pids)
			}
		})
	}
}

func TestALeaseOfAnotherBootMeansNothing(t *testing.T) {
	t.Parallel()
	w := newWard(t)
	w.lease(time.Second, 2*time.Second)
	f := newFence(w.dir, w.dir.MemoryLeases(), "another-boot")
	f.now = func() time.Duration { return time.Hour }
	f.look(true)
	w.runs("the lease is of an earlier boot")
}

// An older agent, after a way back, writes its leases where it knows. What a newer one
// has left in memory ends nothing then, nor the other way round.
func TestOfTwoLeasesTheLaterCounts(t *testing.T) {
	t.Parallel()
	w := newWard(t)
	w.lease(8*time.Second, 10*time.Second)
	old := filepath.Join(w.dir.Leases(), "pod")
	text, err := os.ReadFile(filepath.Join(w.dir.MemoryLeases(), "pod"))
	if err != nil {
		t.Fatal(err)
	}
	later := strings.NewReplacer("8000000000", "18000000000", "10000000000", "20000000000").Replace(string(text))
	if err := atomicfile.WriteUnsynced(old, []byte(later)); err != nil {
		t.Fatal(err)
	}
	w.now = 12 * time.Second
	fences := []*fence{w.keeper(), newFence(w.dir, w.dir.Leases(), "this-boot")}
	fences[1].now = fences[0].now
	for _, f := range fences {
		f.look(true)
	}
	w.runs("under the later one, on disk")
	w.lease(28*time.Second, 30*time.Second)
	if _, err := os.Stat(old); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the lease on disk is still there: %v", err)
	}
	w.now = 22 * time.Second
	for _, f := range fences {
		f.look(false)
	}
	w.runs("under the later one, in memory")
}

func TestAFenceSparesAPodWhoseLeaseIsRenewedWhileItLooks(t *testing.T) {
	t.Parallel()
	w := newWard(t)
	w.runs("at the beginning")
	f := w.keeper()
	w.lease(time.Second, 2*time.Second)
	old, err := w.dir.ReadLease("pod")
	if err != nil {
		t.Fatal(err)
	}
	w.now = 3 * time.Second
	w.lease(time.Hour, 2*time.Hour)
	f.enforce("pod", old, false)
	f.look(false)
	w.runs("after its lease was renewed")
}
