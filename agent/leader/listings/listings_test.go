package listings_test

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/discovery"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	project   = "default"
	address   = "10.80.0.7"
	ruleLabel = "traefik.http.routers.web.rule"
)

// putNamespace stores a namespace, whose socket lists the given ones. Without any, it has no socket.
func putNamespace(w *leadertest.World, name string, listed ...string) {
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name), Annotations: map[string]string{}}}
	for _, other := range listed {
		ns.Annotations[discovery.AnnotationGrant] = discovery.Allow
		ns.Annotations[discovery.ListPrefix+other] = discovery.Allow
	}
	w.Put(ns)
	w.Settle()
}

// deploy stores the service web as the converter would. The image's tag "bad" never becomes ready.
func deploy(w *leadertest.World, image, rule string, change ...func(*appsv1.Deployment)) {
	describe := func(d *appsv1.Deployment) {
		record := discovery.FormatContainers([]discovery.Container{{
			Project: project, Service: "web", NetworkMode: "web", Checked: true, Labels: map[string]string{ruleLabel: rule},
		}})
		metav1.SetMetaDataAnnotation(&d.ObjectMeta, discovery.AnnotationContainers, record)
		d.Spec.Template.Annotations = map[string]string{ruleLabel: rule}
	}
	w.Deploy("web", 1, image, append([]func(*appsv1.Deployment){leadertest.InProject, describe}, change...)...)
}

// startProject runs the service web in a project that the socket of the namespace proxy lists.
func startProject(w *leadertest.World) {
	putNamespace(w, project)
	w.Put(&corev1.Service{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: project, Name: "web", UID: "service", Labels: leadertest.ProjectLabels("web"),
			Annotations: map[string]string{networking.AnnotationAllPorts: "true"},
		},
		Spec: corev1.ServiceSpec{ClusterIP: address, Selector: map[string]string{"app": "web"}},
	})
	deploy(w, "web:v1", "one")
	w.Sleep(time.Minute)
	putNamespace(w, "proxy", project)
}

// stored returns nil if a namespace has no Listing.
func stored(w *leadertest.World, namespace string) *listing.Listing {
	row, ok := w.Store.Get(object.ListingKey(namespace))
	if !ok {
		return nil
	}
	return leadertest.Decode[listing.Listing](w, row)
}

func summary(w *leadertest.World) string {
	l := stored(w, project)
	if l == nil || len(l.Services) == 0 {
		return "unlisted"
	}
	s := l.Services[0]
	if s.Replicas == 0 {
		return "stopped"
	}
	return s.Containers[0].Labels[ruleLabel] + " " + string(s.Health) + " " + s.Address
}

// record returns a function that checks every state that the service has had since the last check.
func record(w *leadertest.World) (expect func(after string, want ...string)) {
	states := make(chan string, 100)
	w.Watch(func(txn *logv1.Txn) {
		if slices.ContainsFunc(txn.GetOps(), func(op *logv1.Op) bool { return state.KeyOf(op.GetKey()) == object.ListingKey(project) }) {
			states <- summary(w)
		}
	})

	return func(after string, want ...string) {
		w.T.Helper()
		w.Sleep(2 * time.Minute)
		var got []string
		for len(states) > 0 {
			got = append(got, <-states)
		}
		if !slices.Equal(got, want) {
			w.T.Errorf("after %s: the Listing has changed to %q, want %q", after, got, want)
		}
	}
}

func TestServiceStaysListed(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		startProject(w)
		if got, want := summary(w), "one healthy "+address; got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
		expect := record(w)

		deploy(w, "web:v2", "one", leadertest.Recreate)
		expect("a rollout")

		w.StopLeader()
		w.StartLeader()
		expect("a change of leader")

		w.Drain(w.Self, time.Minute, false)
		expect("a drain")

		lost := w.OnlyPod().Spec.NodeName
		w.PowerOff(lost)
		expect("a failover")
		if !slices.ContainsFunc(w.Pods(), func(p *corev1.Pod) bool { return p.Spec.NodeName != lost }) {
			t.Errorf("the Pod has not failed over from %s", lost)
		}

		deploy(w, "web:v2", "one", leadertest.Replicas(0))
		expect("a stop", "stopped")
		deploy(w, "web:v2", "one")
		expect("a start", "one starting "+address, "one healthy "+address)
		w.Delete(leadertest.DeploymentKey("web"))
		expect("the deletion", "unlisted")
	})
}

func TestOnlyAcceptedLabelsAreListed(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		startProject(w)
		expect := record(w)

		deploy(w, "web:bad", "broken")
		expect("a rollout that fails")
		deploy(w, "web:v2", "two")
		expect("a rollout", "two healthy "+address)

		endTrial := w.MarkOnTrial()
		deploy(w, "web:v3", "three")
		expect("the start of a trial")
		deploy(w, "web:v3", "three", leadertest.Replicas(0))
		expect("a stop in the trial")
		deploy(w, "web:v3", "three")
		expect("a start in the trial")
		endTrial()
		expect("the trial", "three healthy "+address)
	})
}

func TestLabelsAreNotGuessedWithoutRecord(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		startProject(w)
		expect := record(w)
		byOlderCLI := func(d *appsv1.Deployment) { delete(d.Annotations, discovery.AnnotationContainers) }

		deploy(w, "web:v2", "one", byOlderCLI)
		expect("an apply with the same labels")
		deploy(w, "web:v2", "two", byOlderCLI)
		expect("an apply with other labels", "unlisted")
		if got := w.Events("web")["NotListed"]; got != 1 {
			t.Errorf("got %d Events about the omission, want 1", got)
		}
	})
}

func TestOnlyGrantedProjectsAreVisible(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		expect := func(when string, visible, listed []string) {
			t.Helper()
			var gotVisible, gotListed, marked []string
			if l := stored(w, "proxy"); l != nil {
				gotVisible = l.Visible
			}
			for _, row := range w.Store.List(object.KindNamespace, "", "") {
				if stored(w, row.Key.Name) != nil {
					gotListed = append(gotListed, row.Key.Name)
				}
				if leadertest.Decode[corev1.Namespace](w, row).Annotations[discovery.AnnotationListed] != "" {
					marked = append(marked, row.Key.Name)
				}
			}
			if diff := cmp.Diff([][]string{visible, listed, listed}, [][]string{gotVisible, gotListed, marked}); diff != "" {
				t.Errorf("%s: visible, listed and marked namespaces (-want +got):\n%s", when, diff)
			}
		}

		for _, name := range []string{"bank", "preview", "proxy", "shop"} {
			putNamespace(w, name)
		}
		w.Put(&cluster.ProjectCopy{ObjectMeta: metav1.ObjectMeta{Name: "preview", UID: "copy"}, Source: "shop", NamespaceUID: "preview"})
		expect("without a grant", nil, nil)

		putNamespace(w, "proxy", "later", "preview", "shop")
		expect("with the grant", []string{"proxy", "shop"}, []string{"proxy", "shop"})

		putNamespace(w, "later")
		putNamespace(w, "preview", "preview")
		expect("with a socket in the preview", []string{"later", "proxy", "shop"}, []string{"later", "preview", "proxy", "shop"})

		putNamespace(w, "proxy")
		expect("after the revocation", nil, []string{"preview"})
	})
}

func TestListingFollowsTheGrantForLogs(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		putNamespace(w, "shop")
		w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "proxy", UID: "proxy", Annotations: map[string]string{
			discovery.AnnotationGrant: discovery.Allow, discovery.ListPrefix + "shop": discovery.Allow, discovery.AnnotationLogs: discovery.Allow,
		}}})
		w.Settle()
		if proxy, shop := stored(w, "proxy").Logs, stored(w, "shop").Logs; !proxy || shop {
			t.Errorf("proxy may read logs: %t, shop: %t; want only proxy", proxy, shop)
		}

		putNamespace(w, "proxy", "shop")
		if stored(w, "proxy").Logs {
			t.Error("proxy may read logs after the grant was removed")
		}
	})
}
