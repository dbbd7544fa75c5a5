package rollouts_test

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestStatefulSetUndo(t *testing.T) {
	w := apitest.New(t)
	w.ApplyMany(t, object.KindStatefulSet, "db", 1, 1)
	key := state.Key{Kind: object.KindStatefulSet, Namespace: "default", Name: "db0"}
	read := func() *appsv1.StatefulSet {
		row, _ := w.Consensus.Store().Get(key)
		set, err := object.Decode[appsv1.StatefulSet](row)
		if err != nil {
			t.Fatal(err)
		}
		return set
	}
	set := read()
	txn := &logv1.Txn{}
	for i, image := range []string{"one", "two", "three"} {
		rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "db0-" + image, CreationTimestamp: metav1.Now(), Namespace: "default", UID: "uid-" + set.UID, OwnerReferences: []metav1.OwnerReference{object.ControllerRef(set)}}}
		rev.Spec.Number = int64(i + 1)
		rev.Spec.Template = *set.Spec.Template.DeepCopy()
		rev.Spec.Template.Spec.Containers = []corev1.Container{{Name: "c", Image: image}}
		if i == 0 {
			rev.Status.Healthy = &rev.CreationTimestamp
		}
		op, err := object.Put(rev, 0)
		if err != nil {
			t.Fatal(err)
		}
		txn.Ops = append(txn.Ops, op)
	}
	if _, err := w.Consensus.Commit(t.Context(), txn); err != nil {
		t.Fatal(err)
	}
	client := skeinv1connect.NewRolloutServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	ref := &skeinv1.ObjectRef{Kind: "sts", Name: "db0"}
	history, err := client.RolloutHistory(t.Context(), &skeinv1.RolloutHistoryRequest{Object: ref})
	if err != nil || len(history.GetTable().GetRows()) != 3 {
		t.Errorf("RolloutHistory() = %v, %v; want 3 revisions", history, err)
	}
	undo := &skeinv1.ChangeRolloutRequest{Object: ref, Change: skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO}
	if resp, err := client.ChangeRollout(t.Context(), undo); err != nil || resp.GetMessage() != "back to revision 1" {
		t.Errorf("undo = %v, %v; want revision 1", resp, err)
	}
	if got := read(); got.Spec.Template.Spec.Containers[0].Image != "one" || got.Generation != set.Generation+1 {
		t.Errorf("after undo: got image %s at generation %d, want image one at the next generation", got.Spec.Template.Spec.Containers[0].Image, got.Generation)
	}
	undo.Change = skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE
	if _, err := client.ChangeRollout(t.Context(), undo); err == nil || !strings.Contains(err.Error(), "cannot be paused") {
		t.Errorf("pause = %v, want an error that a StatefulSet cannot be paused", err)
	}
}
