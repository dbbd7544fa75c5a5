package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/router"
)

// A demandFixture starts with an on-demand Service named web that has no endpoints.
type demandFixture struct {
	*fixture
	frontend         loadbalancer.Frontend
	backend          *router.Backend
	wakes            atomic.Int32
	noLeader, closed atomic.Bool
}

func onDemand(value string) *corev1.Service {
	s := web()
	s.Annotations = map[string]string{autoscaling.AnnotationOnDemand: value}
	return s
}

func newDemandFixture(t *testing.T) *demandFixture {
	w := &demandFixture{fixture: newFixture(t)}
	w.frontend = loadbalancer.Frontend{Addr: netip.MustParseAddr(web().Spec.ClusterIP), Protocol: loadbalancer.TCP, Port: 80}
	synctest.Wait()
	w.dp.cfg.Wake = func(context.Context, state.Key) error {
		if w.noLeader.Load() {
			return errors.New("no leader")
		}
		w.wakes.Add(1)
		return nil
	}
	w.dp.cfg.Connect = func(context.Context, netip.AddrPort) error {
		if w.closed.Load() {
			return syscall.ECONNREFUSED
		}
		return nil
	}
	w.backend = w.dp.Backends([]string{webBackend}, nil)[webBackend]
	w.put(onDemand(autoscaling.OnDemand))
	w.expect("asleep", "hold true, wakeable true, endpoints 0, wakes 0")
	return w
}

func (w *demandFixture) expect(desc, want string) {
	w.Helper()
	time.Sleep(time.Second)
	synctest.Wait()
	if b := w.dp.Backends(nil, nil)[webBackend]; b != nil {
		w.backend = b
	}
	got := fmt.Sprintf("hold %t, wakeable %t, endpoints %d, wakes %d",
		w.table.Config().Frontends[w.frontend].Hold, w.backend.Wakeable, len(w.backend.Endpoints), w.wakes.Load())
	if got != want {
		w.Fatalf("%s: got %s; want %s", desc, got, want)
	}
}

func TestConnectionWaitsForPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newDemandFixture(t)
		w.table.Connect(w.frontend)
		w.expect("a connection arrives", "hold true, wakeable true, endpoints 0, wakes 1")
		w.closed.Store(true)
		endpoint := testEndpoint{addr: "10.64.0.1", node: "n1"}
		w.put(slice(endpoint))
		w.expect("the Pod does not listen yet", "hold true, wakeable true, endpoints 1, wakes 1")
		w.closed.Store(false)
		w.expect("the Pod listens", "hold false, wakeable true, endpoints 1, wakes 1")

		w.put(onDemand(autoscaling.OnDemandClosing))
		w.expect("about to sleep", "hold true, wakeable true, endpoints 0, wakes 1")
		endpoint.terminating = true
		endpoint.serving = true
		w.put(onDemand(autoscaling.OnDemand), slice(endpoint))
		w.dp.WakeBackend(webBackend)
		w.expect("a request arrives while the Pod stops", "hold true, wakeable true, endpoints 0, wakes 2")
		w.put(web(), slice())
		w.expect("turned off", "hold false, wakeable false, endpoints 0, wakes 2")
	})
}

func TestWaitIsBoundedWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newDemandFixture(t)
		w.noLeader.Store(true)
		w.table.Connect(w.frontend)
		time.Sleep(leaderTimeout - 2*time.Second)
		w.expect("during an election", "hold true, wakeable true, endpoints 0, wakes 0")
		time.Sleep(time.Second)
		w.expect("no leader", "hold false, wakeable false, endpoints 0, wakes 0")
		w.noLeader.Store(false)
		w.expect("the leader is back", "hold true, wakeable true, endpoints 0, wakes 1")
	})
}
