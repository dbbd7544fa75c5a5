package deployment_test

import (
	"encoding/json"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// undoTo makes the same change as an undo through the API.
func undoTo(w *leadertest.World, image string) {
	rev := revisionOf(w, image)
	w.EditDeployment("web", func(d *appsv1.Deployment) {
		d.Spec.Template = *rev.Spec.Template.DeepCopy()
		delete(d.Spec.Template.Labels, object.LabelTemplateHash)
		delete(d.Annotations, object.AnnotationRollbackTarget)
		desired := object.DesiredRevisionOf(d, w.Store.Get, object.ContentHash(leadertest.Sealer{})).Hash
		if desired != rev.Hash() {
			text, _ := json.Marshal(object.RollbackTarget{Wanted: desired, Revision: rev.Name, By: object.ByUndo})
			d.Annotations[object.AnnotationRollbackTarget] = string(text)
		}
	})
}

func TestUndoRestoresConfigUntilItChanges(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		setMode(w, "slow")
		setPassword(w, "one")
		w.Deploy("web", 3, "web:v1", withConfig, leadertest.Rolling(1, 0))
		w.Settle()
		setMode(w, "fast")
		w.Deploy("web", 3, "web:v2", withConfig, leadertest.Rolling(1, 0))
		w.Settle()
		w.Settle()
		undoTo(w, "web:v1")
		w.Settle()
		w.Settle()
		wantSeen(w, "undone", "slow/one 3")
		wantImages(w, "undone", map[string]int{"web:v1": 3})
		w.WantProgress("undone", object.ReasonComplete)
		w.StopLeader()
		w.StartLeader()
		w.Settle()
		wantSeen(w, "undone", "slow/one 3")
		setMode(w, "slow")
		w.Settle()
		w.Settle()
		wantSeen(w, "changed back", "slow/one 3")
		w.WantProgress("changed back", object.ReasonComplete)
		setMode(w, "fast")
		w.Settle()
		w.Settle()
		wantSeen(w, "changed again", "fast/one 3")
		w.WantProgress("changed again", object.ReasonComplete)
		wantRevisions(w, "with previously seen contents", 3)
		w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
		w.Settle()
		undoTo(w, "web:v2")
		w.Sleep(10 * time.Second)
		wantImages(w, "undone without the ConfigMap", map[string]int{"web:v2": 3})
		wantSeen(w, "undone without the ConfigMap", "fast/one 3")
		setMode(w, "fast")
		w.Sleep(10 * time.Second)
		wantSeen(w, "back", "fast/one 3")
		wantRevisions(w, "with previously seen contents", 3)
	})
}

func TestOptionalConfigMapCreatedAndDeleted(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		setMode(w, "slow")
		setPassword(w, "one")
		w.Deploy("web", 3, "web:v1", withConfig, leadertest.Rolling(1, 0))
		w.Settle()
		w.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "more", Namespace: "default", UID: "cm-more"}, Data: map[string]string{"a": "b"}})
		w.Settle()
		w.Settle()
		wantRevisions(w, "created", 2)
		w.WantComplete("web", 3)
		w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "more"})
		w.Settle()
		w.Settle()
		w.WantComplete("web", 3)
		wantRevisions(w, "deleted", 2)
	})
}

func TestRolloutCompletesDespiteConfigMapChanges(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		setMode(w, "a")
		setPassword(w, "one")
		w.Deploy("web", 6, "web:v1", withConfig, leadertest.Rolling(1, 0))
		w.Settle()
		w.EnforceBounds(7, 6)
		w.Deploy("web", 6, "web:v2", withConfig, leadertest.Rolling(1, 0))
		w.Sleep(500 * time.Millisecond)
		setMode(w, "b")
		w.Sleep(500 * time.Millisecond)
		setMode(w, "a")
		w.Sleep(300 * time.Millisecond)
		w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
		w.Sleep(20 * time.Second)
		w.WantComplete("web", 6)
		wantSeen(w, "at the end", "a/one 6")
	})
}
