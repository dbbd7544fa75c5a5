package quotastatus_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

var quotaKey = state.Key{Kind: object.KindResourceQuota, Namespace: "default", Name: "team"}

// putQuota stores a quota with limits such as "pods=3".
func putQuota(w *leadertest.World, limits ...string) {
	q := &corev1.ResourceQuota{Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{}}}
	q.Name = quotaKey.Name
	q.Namespace = quotaKey.Namespace
	q.UID = "uid-of-team"
	for _, limit := range limits {
		name, amount, _ := strings.Cut(limit, "=")
		q.Spec.Hard[corev1.ResourceName(name)] = resource.MustParse(amount)
	}
	w.Put(q)
}

func wantStatus(w *leadertest.World, want string) {
	w.T.Helper()
	w.Advance(5 * time.Second)
	status := leadertest.Decode[corev1.ResourceQuota](w, leadertest.MustGet(w, quotaKey)).Status
	var got []string
	for _, name := range slices.Sorted(maps.Keys(status.Hard)) {
		used := status.Used[name]
		hard := status.Hard[name]
		got = append(got, string(name)+"="+used.String()+"/"+hard.String())
	}
	if strings.Join(got, " ") != want {
		w.T.Errorf("got status %v, want %s", got, want)
	}
}

func statusWrites(w *leadertest.World) (n int) {
	for _, txn := range w.Transactions() {
		for _, op := range txn.GetOps() {
			if state.KeyOf(op.GetKey()) == quotaKey {
				n++
			}
		}
	}
	return n
}

func TestStatusFollowsUsage(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		putQuota(w, "pods=3", "configmaps=2")
		wantStatus(w, "configmaps=0/2 pods=0/3")

		config := &corev1.ConfigMap{}
		config.Name = "a"
		config.Namespace = "default"
		config.UID = "uid-of-a"
		w.Put(config)
		w.Deploy("nowhere", 1, "v1", func(d *appsv1.Deployment) { d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "none"} })
		wantStatus(w, "configmaps=1/2 pods=1/3")

		w.Deploy("web", 5, "v1") // the Pods that wait for quota do not count
		w.Delete(object.KeyOf(config))
		wantStatus(w, "configmaps=0/2 pods=3/3")

		w.StopLeader()
		putQuota(w, "pods=10")
		w.StartLeader()
		wantStatus(w, "pods=6/10")

		w.Delete(quotaKey)
		w.Advance(5 * time.Second)
		putQuota(w, "pods=8")
		wantStatus(w, "pods=6/8")
	})
}

func TestStatusWritesAreBatched(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		putQuota(w, "pods=100")
		wantStatus(w, "pods=0/100")
		before := statusWrites(w)
		for replicas := range int32(40) {
			w.Deploy("web", replicas+1, "v1")
			w.Sleep(50 * time.Millisecond)
		}
		wantStatus(w, "pods=40/100")
		w.Advance(10 * time.Minute)
		if got := statusWrites(w) - before; got < 1 || got > 4 {
			t.Errorf("40 changes in 2 s and ten idle minutes caused %d writes, want 1 to 4", got)
		}
	})
}

func TestQuotaOfExtendedResource(t *testing.T) {
	const license = "example.com/license"
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		putQuota(w, "requests."+license+"=5")
		w.Deploy("web", 3, "v1", func(d *appsv1.Deployment) {
			two := corev1.ResourceList{license: resource.MustParse("2")}
			d.Spec.Template.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: two, Limits: two}
		})
		wantStatus(w, "requests."+license+"=4/5")
		if got := w.UnschedulableMessage(); !strings.Contains(got, "Insufficient "+license) {
			t.Errorf("the Pods wait because of %q, want the missing resource", got)
		}
		w.EditNode("n2", func(n *corev1.Node) { n.Status.Allocatable[license] = resource.MustParse("10") })
		w.Advance(20 * time.Second)
		if got := w.PodsByNode(); got["n1"] != 0 || got["n2"] != 2 {
			t.Errorf("got Pods by node %v, want 2 on n2", got)
		}
		if got, want := w.UnschedulableMessage(), "4 of 5 requests."+license+" is used, and the Pod needs 2"; !strings.Contains(got, want) {
			t.Errorf("the third Pod waits because of %q, want %q", got, want)
		}
	})
}
