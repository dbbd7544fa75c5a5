package ingress_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

func meta(ns, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: ns, Name: name, UID: types.UID(ns + "/" + name)}
}

func newIngress(ns, name string, hosts ...string) *networkingv1.Ingress {
	ing := &networkingv1.Ingress{ObjectMeta: meta(ns, name)}
	ing.Spec.DefaultBackend = &networkingv1.IngressBackend{
		Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}},
	}
	for _, host := range hosts {
		ing.Spec.Rules = append(ing.Spec.Rules, networkingv1.IngressRule{Host: host})
	}
	return ing
}

func newService(ns string) *corev1.Service {
	return &corev1.Service{ObjectMeta: meta(ns, "web"), Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}}
}

// put writes an Ingress with its host claims, as admission does.
func put(w *leadertest.World, ing *networkingv1.Ingress) {
	sites.New(w.Store, nil, time.Now()).RecordClaims(ing, time.Now())
	w.Put(ing)
}

func storedSites(w *leadertest.World) map[string]ingress.SiteSpec {
	out := map[string]ingress.SiteSpec{}
	for _, row := range w.Store.List(object.KindSite, "", "") {
		spec := leadertest.Decode[ingress.Site](w, row).Spec
		out[spec.Host] = spec
	}
	return out
}

func setRouter(w *leadertest.World, node, addr string, status corev1.ConditionStatus) {
	w.EditNode(node, func(n *corev1.Node) {
		n.Annotations = map[string]string{object.AnnotationAdvertise: addr + ":7373"}
		n.Status.Conditions = slices.DeleteFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == core.NodeRouterReady })
		n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: core.NodeRouterReady, Status: status})
	})
}

func TestStatus(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		owner, loser := newIngress("default", "owner", "x.test"), newIngress("other", "loser", "x.test")
		want := func(ing *networkingv1.Ingress, addresses ...string) {
			w.T.Helper()
			w.Sleep(100 * time.Millisecond)
			got := ingress.Addresses(leadertest.Decode[networkingv1.Ingress](w, leadertest.MustGet(w, object.KeyOf(ing))))
			if !slices.Equal(got, addresses) {
				w.T.Errorf("addresses of %s: got %v, want %v", ing.Name, got, addresses)
			}
		}
		put(w, owner)
		put(w, loser)
		want(owner)
		setRouter(w, "n1", "192.0.2.1", corev1.ConditionTrue)
		setRouter(w, "n2", "192.0.2.2", corev1.ConditionTrue)
		want(owner, "192.0.2.1", "192.0.2.2")
		want(loser)
		setRouter(w, "n1", "192.0.2.1", corev1.ConditionFalse)
		want(owner, "192.0.2.2")
		w.Delete(object.KeyOf(owner))
		want(loser, "192.0.2.2")
		w.Put(&ingress.Router{ObjectMeta: meta("", ingress.RouterName), Spec: ingress.RouterSpec{Address: "192.0.2.50"}})
		want(loser) // no node holds the address
	})
}

func TestEvents(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		setRouter(w, "n1", "192.0.2.1", corev1.ConditionTrue)
		put(w, newIngress("default", "shop", "x.test"))
		w.Advance(11 * time.Minute)
		w.Put(newService("default"))
		w.Advance(time.Second)
		want := map[string]int32{sites.ReasonInvalidBackend: 1, "Serving": 1, "ProblemsResolved": 1}
		if diff := cmp.Diff(want, w.Events("shop")); diff != "" {
			w.T.Errorf("events (-want +got):\n%s", diff)
		}
	})
}

func TestClassChangeDoesNotTakeHost(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		older := newIngress("a", "older", "x.test")
		older.Annotations = map[string]string{ingress.AnnotationClass: "own"}
		put(w, older)
		w.Advance(time.Minute)
		put(w, newIngress("b", "newer", "x.test"))
		w.Put(&networkingv1.IngressClass{ObjectMeta: meta("", "own"), Spec: networkingv1.IngressClassSpec{Controller: ingress.Controller}})
		w.Advance(time.Second)
		stored := leadertest.Decode[networkingv1.Ingress](w, leadertest.MustGet(w, object.KeyOf(older)))
		if owner := storedSites(w)["x.test"].Owner; owner != "b" || ingress.ClaimsOf(stored) == nil {
			w.T.Errorf("got owner %q and annotations %v on the older Ingress, want owner b and recorded host claims", owner, stored.Annotations)
		}
	})
}

// After any changes, the Sites must equal the result of resolving everything from scratch.
func TestSitesConverge(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		random := rand.New(rand.NewPCG(3, 4))
		pick := func(from ...string) string { return from[random.IntN(len(from))] }
		hosts := []string{"", "*.x.test", "a.x.test", "b.x.test", "x.test", "www.x.test"}
		running := true
		for step := range 400 {
			ns := pick("a", "b")
			ing := newIngress(ns, pick("i", "j", "k"), pick(hosts...), pick(hosts...))
			switch random.IntN(12) {
			case 0, 1, 2, 3:
				w.Delete(object.KeyOf(ing))
			case 4:
				w.Put(newService(ns))
			case 5:
				w.Delete(object.KeyOf(newService(ns)))
			case 6:
				shared := []ingress.SharedHost{{Host: pick(hosts...), Namespaces: []string{ns}}}
				w.Put(&ingress.Router{ObjectMeta: meta("", ingress.RouterName), Spec: ingress.RouterSpec{SharedHosts: shared}})
			case 7:
				w.StopLeader()
				running = false
				w.Delete(object.KeyOf(ing))
			case 8:
				ing.Annotations = map[string]string{
					ingress.NginxPrefix + "server-alias": pick(hosts...), ingress.NginxPrefix + "from-to-www-redirect": "true",
				}
				fallthrough
			default:
				put(w, ing)
			}
			if !running {
				w.StartLeader()
				running = true
			}
			if random.IntN(3) == 0 {
				continue
			}
			w.Sleep(time.Second)
			want := map[string]ingress.SiteSpec{}
			r := sites.New(w.Store, nil, time.Now())
			for _, host := range append(hosts, "www.a.x.test", "www.b.x.test") {
				if spec, _ := r.Site(host); spec != nil {
					want[host] = *spec
				}
			}
			if diff := cmp.Diff(want, storedSites(w)); diff != "" {
				w.T.Fatalf("step %d (-want +got):\n%s", step, diff)
			}
		}
	})
}

func TestChangeWritesOneSite(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.Put(newService("default"))
		for i := range 300 { // too many for one transaction
			put(w, newIngress("default", fmt.Sprint("i", i), fmt.Sprint(i, ".test")))
		}
		w.Advance(time.Second)
		before := len(w.Transactions())
		w.StopLeader()
		w.StartLeader()
		put(w, newIngress("default", "new", "new.test"))
		w.Advance(time.Second)
		var written []state.Key
		for _, txn := range w.Transactions()[before:] {
			for _, op := range txn.GetOps() {
				if key := state.KeyOf(op.GetKey()); key.Kind == object.KindSite || key.Kind == object.KindIngress {
					written = append(written, key)
				}
			}
		}
		if n := len(storedSites(w)); n != 301 || len(written) != 2 {
			w.T.Errorf("%d Sites; wrote %v, want only the new Ingress and its Site", n, written)
		}
	})
}

// BenchmarkChange measures the time from a change to one Ingress until its Site is written.
func BenchmarkChange(b *testing.B) {
	for _, n := range []int{10, 1000} {
		b.Run(fmt.Sprint(n, " Ingresses"), func(b *testing.B) {
			w := leadertest.New(b, "n1")
			w.Put(newService("default"))
			for i := range n {
				put(w, newIngress("default", fmt.Sprint("i", i), fmt.Sprint(i, ".test")))
			}
			watch := w.Store.Changed(state.Selector{Kind: object.KindSite})
			defer watch.Close()
			w.StartLeader()
			defer w.StopLeader()
			change := func(i int) {
				host := fmt.Sprint("changed", i, ".test")
				put(w, newIngress("default", "i0", host))
				for _, ok := w.Store.Get(state.Key{Kind: object.KindSite, Name: host}); !ok; {
					<-watch.C()
					_, ok = w.Store.Get(state.Key{Kind: object.KindSite, Name: host})
				}
			}
			change(-1)
			change(-2) // ensures that the first sync has ended
			for i := 0; b.Loop(); i++ {
				change(i)
			}
		})
	}
}
