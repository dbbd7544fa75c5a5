//go:build browser

package dashboard_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/observe/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// putVolume creates a claim with data in the namespace default, and returns the name of its volume.
func (f *fixture) putVolume(name string, change func(*storage.VolumeState)) string {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	state := &storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: v.Name, UID: "s"}, VolumeUID: v.UID}
	change(state)
	storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: state.Mirror != nil})
	storage.BindClaim(claim, v)

	f.Put(v)
	f.Put(claim)
	f.Put(state)
	return v.Name
}

func mirrorWithSnapshot(id string) *storage.MirrorState {
	return &storage.MirrorState{
		Record:    mirrorstate.New(0, 1<<30, mirrorstate.Member{Image: "a", Node: "n2"}, mirrorstate.Member{Image: "b", Node: "n1"}),
		Snapshots: []storage.Snapshot{{ID: id, Name: id, At: time.Now(), Phase: storage.SnapshotReady, Nodes: []string{"n1"}, Expires: time.Now().Add(time.Hour)}},
	}
}

func (f *fixture) history() *release.History {
	f.T.Helper()
	h, err := object.ReadHistory(f.Consensus.Store(), object.ProjectHistoryKey("default"))
	if err != nil {
		f.T.Fatal(err)
	}
	return h
}

func TestBrowserShowsTheVersionThatRunsAfterARollback(t *testing.T) {
	f := populated(t)
	f.putReleases(release.Release{Origin: release.ByApply, Outcome: release.RolledBack})
	web := f.statefulSet("default", "web")
	for number, image := range map[int64]string{1: "web:good", 2: "web:failed"} {
		name := fmt.Sprint("web-", number)
		rev := &object.Revision{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name), OwnerReferences: []metav1.OwnerReference{object.ControllerRef(web)}},
			Spec:       object.RevisionSpec{Number: number, Template: *web.Spec.Template.DeepCopy()},
		}
		rev.Spec.Template.Spec.Containers[0].Image = image
		f.Put(rev)
	}
	web.Spec.Template.Spec.Containers[0].Image = "web:failed"
	web.Annotations = map[string]string{object.AnnotationRollbackTarget: `{"revision":"web-1"}`}
	f.Put(web)

	b := newBrowser(t, f.user("view", ""))
	b.wantText("#projects", "web:good", "release 3 was rolled back")
	for _, page := range []string{projectPage, webPage} {
		b.open(page)
		b.wantText("#title", "web:good")
		b.wantNoText("#title", "web:failed")
	}
}

func TestBrowserShowsTheStartOfACrashLoop(t *testing.T) {
	f := populated(t)
	ready := []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	f.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "node1"}, Status: corev1.NodeStatus{Conditions: ready}})
	pod := f.pod("secret", "vault-0")
	pod.Status.Conditions = []corev1.PodCondition{
		{Type: corev1.PodReady, Status: corev1.ConditionFalse, LastTransitionTime: metav1.Now()},
		{Type: core.PodCrashing, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(time.Now().Add(-3 * time.Hour))},
	}
	f.Put(pod)

	newBrowser(t, f.user("admin", "")).wantText("#problems", "began 3h ago")
}

func TestBrowserShowsTheVolumeOfAStoppedProject(t *testing.T) {
	f := populated(t)
	f.putReleases()
	f.putVolume("ledger", func(*storage.VolumeState) {})
	f.remove(f.statefulSet("default", "web"))

	b := newBrowser(t, f.user("edit", ""))
	b.wantText("#projects", "default", "Stopped", "None")
	b.open(projectPage)
	b.await(`document.querySelector("#volumes")?.innerText.includes("ledger")`)
	b.wantText("#releases", "Return to 2")
	b.wantNoText("#answers", "No volumes")

	newBrowser(t, f.user("edit", "secret")).wantNoText("#content", "Stopped")
}

func TestBrowserEventsNameTheirProject(t *testing.T) {
	b := newBrowser(t, populated(t).user("view", ""))
	b.wantText("#events", "pod/vault-0 secret", "pod/web-0 default")

	b.open("events")
	b.run(chromedp.KeyEvent(toFilter + "secret"))
	b.await(`document.querySelectorAll(".events li").length === 1`)
	b.wantText(".events", "pod/vault-0 secret")
}

func TestBrowserShowsAShortOutage(t *testing.T) {
	f := populated(t)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"}}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}}
	f.Put(node)

	// Only the first sample has the problem.
	problems := []notify.Problem{{ID: "node/n2:" + core.TopicNodeDown, Object: "node/n2", Summary: "node n2 is not ready", Since: time.Now()}}
	notifier := notify.New(notify.Config{
		Consensus: f.Consensus, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
		Problems: func(context.Context) ([]notify.Problem, error) {
			sampled := problems
			problems = nil
			return sampled, nil
		},
	})
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := notifier.Lead(t.Context(), 1); err != nil {
			t.Error(err)
		}
	})

	b := newBrowser(t, f.user("admin", ""))
	b.awaitText("Last incident")
	b.wantText("#incident", "node n2 is not ready", "over after")
}

func TestBrowserOmitsTheBuiltinGatewayClass(t *testing.T) {
	f := populated(t)
	f.Put(&object.Custom{
		Definition: builtin.GatewayClasses, TypeMeta: metav1.TypeMeta{APIVersion: "gateway.networking.k8s.io/v1", Kind: "GatewayClass"},
		ObjectMeta: metav1.ObjectMeta{Name: "skein", UID: "class", Annotations: map[string]string{object.AnnotationBuiltin: "true"}},
	})

	b := newBrowser(t, f.user("admin", ""))
	b.wantNoText(".bar nav", "Resources")
	b.open("resources")
	b.wantText("#content", "No custom objects.")
}
