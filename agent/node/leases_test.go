package node

import (
	"context"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// asked remembers when a node last asked for a lease.
type asked struct {
	Lessor
	mu   sync.Mutex
	last time.Time
}

func (a *asked) Lease(ctx context.Context, pods []string) ([]string, error) {
	a.mu.Lock()
	a.last = time.Now()
	a.mu.Unlock()
	return a.Lessor.Lease(ctx, pods)
}

func (a *asked) ago() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Since(a.last)
}

func onlyOne(p *corev1.Pod) { p.Annotations = map[string]string{object.AnnotationExclusive: "true"} }

// As long as a lease is renewed nobody may run in the Pod's place.
func TestNobodyAsksForALeaseWithoutAProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(spec container.Spec) containertest.Process {
			if slices.Contains(spec.Args, "bad") {
				return containertest.Process{Runs: time.Second, Code: 1}
			}
			return containertest.Process{Runs: containertest.Forever}
		})
		n := w.newNode()
		a := &asked{Lessor: w}
		n.cfg.Lessor = a
		defer w.runNode(n)()
		w.putObject(newPod("well", onlyOne))
		pass(10 * time.Minute)
		if len(w.running("well")) != 1 || a.ago() > lease.Renew {
			t.Errorf("%d containers run, and a lease was asked for %v ago: want it renewed", len(w.running("well")), a.ago())
		}
		w.delete("well", 0)
		w.putObject(newPod("bad", onlyOne, func(p *corev1.Pod) { p.Spec.Containers[0].Args = []string{"bad"} }))
		pass(15 * time.Minute) // by now it rests for five minutes between two tries
		longest := time.Duration(0)
		for range 600 {
			pass(time.Second)
			longest = max(longest, a.ago())
		}
		if longest < lease.Wait {
			t.Errorf("a Pod that rests is asked for every %v: its lease never runs out", longest)
		}
	})
}

// A driver that keeps no lease.
type forgetful struct{ container.Driver }

func (forgetful) Lease(context.Context, string, time.Duration, time.Duration) error {
	return syscall.EROFS
}

func TestALeaseThatCannotBeKeptIsLeftToOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		n := w.newNode()
		a := &asked{Lessor: w}
		n.cfg.Lessor, n.cfg.Driver = a, forgetful{n.cfg.Driver}
		defer w.runNode(n)()
		w.putObject(newPod("one", onlyOne))
		longest := time.Duration(0)
		for range 60 {
			pass(time.Second)
			longest = max(longest, a.ago())
		}
		if longest < lease.Wait {
			t.Errorf("it is asked for again after %v: the leader holds it for taken", longest)
		}
		if got := w.running("one"); len(got) > 0 {
			t.Errorf("%v runs without a lease", got)
		}
	})
}

// A driver by which starts wait for long, as they do behind a hundred others.
type queue struct{ container.Driver }

func (q queue) Start(ctx context.Context, spec container.Spec) error {
	time.Sleep(2 * time.Minute)
	return q.Driver.Start(ctx, spec)
}

func TestALeaseIsKeptWhileAStartWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		n := w.newNode()
		a := &asked{Lessor: w}
		n.cfg.Lessor, n.cfg.Driver = a, queue{n.cfg.Driver}
		defer w.runNode(n)()
		w.putObject(newPod("one", onlyOne))
		pass(time.Second)
		for range 125 {
			pass(time.Second)
			if ago := a.ago(); ago > lease.Renew {
				t.Fatalf("a lease was asked for %v ago: the Pod is frozen before it starts", ago)
			}
		}
		if len(w.running("one")) != 1 {
			t.Error("the Pod does not run")
		}
	})
}

// An agent that restarts renews the lease of a Pod that runs, though it learns of its container
// late, and nothing changes in the store.
func TestALeaseIsRenewedForAContainerThatIsFoundLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		stop := w.runNode(w.newNode())
		w.putObject(newPod("one", onlyOne))
		pass(time.Minute)
		before := w.running("one")
		stop()
		n, driver := w.newNode(), &slow{Driver: w.driver}
		driver.takes.Store(int64(100 * time.Millisecond))
		n.cfg.Driver = driver
		defer w.runNode(n)()
		pass(time.Minute)
		if after := w.running("one"); len(before) != 1 || !sameStatuses(before, after) {
			t.Errorf("%v ran before the restart, and %v a minute after it", before, after)
		}
	})
}
