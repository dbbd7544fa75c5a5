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

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// recordingLessor records when the node last requested a lease.
type recordingLessor struct {
	Lessor
	mu   sync.Mutex
	last time.Time
}

func (a *recordingLessor) Lease(ctx context.Context, pods []string) ([]string, error) {
	a.mu.Lock()
	a.last = time.Now()
	a.mu.Unlock()
	return a.Lessor.Lease(ctx, pods)
}

func (a *recordingLessor) sinceLast() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Since(a.last)
}

func exclusive(p *corev1.Pod) { p.Annotations = map[string]string{object.AnnotationExclusive: "true"} }

// A Pod is not replaced while its lease is renewed, so the node must let the lease of a Pod without
// a process expire.
func TestLeaseNotRenewedWithoutProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(spec container.Spec) containertest.Process {
			if slices.Contains(spec.Args, "bad") {
				return containertest.Process{Runs: time.Second, Code: 1}
			}
			return containertest.Process{Runs: containertest.Forever}
		})
		n := w.newNode()
		a := &recordingLessor{Lessor: w}
		n.cfg.Lessor = a
		defer w.runNode(n)()
		w.putObject(newPod("well", exclusive))
		advance(10 * time.Minute)
		if len(w.running("well")) != 1 || a.sinceLast() > lease.Renew {
			t.Errorf("%d containers running, last lease request %v ago; want 1 with a renewed lease", len(w.running("well")), a.sinceLast())
		}
		w.delete("well", 0)
		w.putObject(newPod("bad", exclusive, func(p *corev1.Pod) { p.Spec.Containers[0].Args = []string{"bad"} }))
		advance(15 * time.Minute) // the backoff is now five minutes
		longest := time.Duration(0)
		for range 600 {
			advance(time.Second)
			longest = max(longest, a.sinceLast())
		}
		if longest < lease.Wait {
			t.Errorf("a Pod in backoff renews its lease at least every %v, so it never expires", longest)
		}
	})
}

// leaseFailingDriver cannot enforce leases.
type leaseFailingDriver struct{ container.Driver }

func (leaseFailingDriver) Lease(context.Context, string, time.Duration, time.Duration) error {
	return syscall.EROFS
}

func TestUnenforceableLeaseIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		n := w.newNode()
		a := &recordingLessor{Lessor: w}
		n.cfg.Lessor = a
		n.cfg.Driver = leaseFailingDriver{n.cfg.Driver}
		defer w.runNode(n)()
		w.putObject(newPod("one", exclusive))
		longest := time.Duration(0)
		for range 60 {
			advance(time.Second)
			longest = max(longest, a.sinceLast())
		}
		if longest < lease.Wait {
			t.Errorf("the lease was requested again after %v, before the leader could release it", longest)
		}
		if got := w.running("one"); len(got) > 0 {
			t.Errorf("%v is running without a lease", got)
		}
	})
}

func TestLateLeaseIsConfirmedOnceEnforced(t *testing.T) {
	for _, enforced := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
			n := w.newNode()
			n.cfg.Lessor = w
			if !enforced {
				n.cfg.Driver = leaseFailingDriver{n.cfg.Driver}
			}
			stop := w.runNode(n)
			w.putObject(newPod("db"))
			advance(time.Minute)
			pod := w.get("db")
			before := w.running("db")
			if err := core.SetPodVolumes(pod, core.PodVolumes{"data": {ID: "v1", Leased: true, Late: true}}); err != nil {
				t.Fatal(err)
			}
			w.putObject(pod)
			advance(2 * time.Second)
			if got := core.Fenced(w.get("db")); got != enforced {
				t.Errorf("Fenced() = %t, want %t", got, enforced)
			}
			advance(time.Minute)
			if after := w.running("db"); len(after) != 1 || after[0].ID != before[0].ID {
				t.Errorf("got the containers %v, want %v to keep running", after, before)
			}
			stop()
			advance(lease.Wait)
			if running := len(w.running("db")) > 0; running == enforced {
				t.Errorf("enforced = %t: without an agent, running = %t", enforced, running)
			}
		})
	}
}

// slowStartDriver delays each start, as if it were queued behind a hundred others.
type slowStartDriver struct{ container.Driver }

func (q slowStartDriver) Start(ctx context.Context, spec container.Spec) error {
	time.Sleep(2 * time.Minute)
	return q.Driver.Start(ctx, spec)
}

func TestLeaseRenewedDuringSlowStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		n := w.newNode()
		a := &recordingLessor{Lessor: w}
		n.cfg.Lessor = a
		n.cfg.Driver = slowStartDriver{n.cfg.Driver}
		defer w.runNode(n)()
		w.putObject(newPod("one", exclusive))
		advance(time.Second)
		for range 125 {
			advance(time.Second)
			if sinceLast := a.sinceLast(); sinceLast > lease.Renew {
				t.Fatalf("last lease request was %v ago; the Pod would be frozen before it starts", sinceLast)
			}
		}
		if len(w.running("one")) != 1 {
			t.Error("the Pod is not running")
		}
	})
}

// A restarted agent renews the lease of a running Pod, even if listing the containers is slow and
// the store does not change.
func TestLeaseRenewedForLateListedContainer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		stop := w.runNode(w.newNode())
		w.putObject(newPod("one", exclusive))
		advance(time.Minute)
		before := w.running("one")
		stop()
		n := w.newNode()
		driver := &slowDriver{Driver: w.driver}
		driver.delay.Store(int64(100 * time.Millisecond))
		n.cfg.Driver = driver
		defer w.runNode(n)()
		advance(time.Minute)
		if after := w.running("one"); len(before) != 1 || !sameStatuses(before, after) {
			t.Errorf("running containers = %v before the restart and %v a minute later, want the same", before, after)
		}
	})
}
