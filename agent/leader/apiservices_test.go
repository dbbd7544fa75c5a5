package leader_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	v1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/autoscale"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apiregistration"
)

// fakeAPI is the server of one APIService. It is up while it has endpoints, and otherwise hangs.
type fakeAPI struct {
	autoscale.Adapters
	api *v1.APIService

	mu        sync.Mutex
	endpoints string
	checks    int
	emptied   []string
}

func (f *fakeAPI) All() []*v1.APIService { return []*v1.APIService{f.api} }

func (f *fakeAPI) Endpoints(*v1.APIService) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.endpoints
}

func (f *fakeAPI) Check(context.Context, *v1.APIService) v1.APIServiceCondition {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.checks++
	if f.endpoints == "" {
		return v1.APIServiceCondition{Type: v1.Available, Status: v1.ConditionFalse, Reason: "MissingEndpoints", Message: fmt.Sprint("attempt ", f.checks)}
	}
	return v1.APIServiceCondition{Type: v1.Available, Status: v1.ConditionTrue, Reason: "Passed"}
}

func (f *fakeAPI) EmptyNamespace(ctx context.Context, api *v1.APIService, namespace string) error {
	if f.Endpoints(api) == "" {
		<-ctx.Done()
		return ctx.Err()
	}
	f.locked(func() { f.emptied = append(f.emptied, namespace) })
	return nil
}

func (f *fakeAPI) locked(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

func withAPIService(t *testing.T, test func(*leadertest.World, *fakeAPI)) {
	t.Helper()
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		f := &fakeAPI{api: &v1.APIService{
			ObjectMeta: metav1.ObjectMeta{Name: "v1.things.example.test", UID: "api"},
			Spec:       v1.APIServiceSpec{Group: "things.example.test", Version: "v1", Service: &v1.ServiceReference{Namespace: "default", Name: "things"}},
		}}
		w.StopLeader()
		w.Configure(func(c *leader.Config) { c.Aggregated = func() leader.AggregatedAPIs { return f } })
		w.StartLeader()
		w.Put(f.api)
		w.Settle()
		test(w, f)
	})
}

func TestAPIServiceAvailability(t *testing.T) {
	withAPIService(t, func(w *leadertest.World, f *fakeAPI) {
		key := object.KeyOf(f.api)
		want := func(reason string) (version uint64) {
			t.Helper()
			row := leadertest.MustGet(w, key)
			if c := apiregistration.Availability(leadertest.Decode[v1.APIService](w, row)); c == nil || c.Reason != reason {
				t.Fatalf("got the condition %+v, want the reason %s", c, reason)
			}
			return row.Version
		}
		version := want("MissingEndpoints")
		w.Sleep(50 * time.Second)
		if want("MissingEndpoints") != version {
			t.Error("each failed check causes a write")
		}

		f.locked(func() { f.endpoints = "a" })
		w.Put(&discoveryv1.EndpointSlice{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "things", UID: "slice"}})
		w.Sleep(time.Millisecond)
		version = want("Passed")
		w.Sleep(5 * time.Minute)
		if want("Passed") != version {
			t.Error("a successful check causes a write")
		}

		f.locked(func() { f.endpoints = "" }) // nothing in the store changes
		w.Sleep(30 * time.Second)
		want("MissingEndpoints")

		w.Delete(key)
		w.Settle()
		f.locked(func() { f.checks = 0 })
		w.Sleep(5 * time.Minute)
		f.locked(func() {
			if f.checks > 0 {
				t.Error("a deleted APIService is still checked")
			}
		})
	})
}

func TestNamespaceDeletionIncludesAggregatedAPIs(t *testing.T) {
	withAPIService(t, func(w *leadertest.World, f *fakeAPI) {
		terminate := func(name string) (exists func() bool) {
			ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name), DeletionTimestamp: new(metav1.Now())}}
			ns.Status.Phase = corev1.NamespaceTerminating
			w.Put(ns)
			w.Sleep(time.Second)
			return func() bool { _, ok := w.Store.Get(object.KeyOf(ns)); return ok }
		}
		first := terminate("first")
		if !first() {
			t.Error("the namespace was removed before the server responded")
		}
		f.locked(func() { f.endpoints = "a" })
		second := terminate("second")
		f.locked(func() {
			if second() || len(f.emptied) != 1 || f.emptied[0] != "second" {
				t.Errorf("the server emptied %q, and the namespace exists: %t", f.emptied, second())
			}
		})
		w.Sleep(time.Minute)
		if first() || w.Events(f.api.Name)["NamespaceNotEmptied"] != 1 {
			t.Errorf("after the timeout, the namespace exists: %t, and the Events are %v", first(), w.Events(f.api.Name))
		}
	})
}
