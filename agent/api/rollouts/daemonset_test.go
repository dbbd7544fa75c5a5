package rollouts_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

var logsRef = &skeinv1.ObjectRef{Kind: "ds", Name: "logs0"}

func getDaemonSet(w *apitest.World, t *testing.T) *appsv1.DaemonSet {
	t.Helper()
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindDaemonSet, Namespace: "default", Name: logsRef.GetName()})
	set, err := object.Decode[appsv1.DaemonSet](row)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// rollingDaemonSet creates a DaemonSet whose third revision has reached one of three nodes. Only
// the first revision was healthy.
func rollingDaemonSet(t *testing.T) (*apitest.World, skeinv1connect.RolloutServiceClient) {
	t.Helper()
	w := apitest.Start(t)
	w.ApplyMany(t, object.KindDaemonSet, "logs", 1, 1)
	set := getDaemonSet(w, t)
	txn := &logv1.Txn{}
	put := func(obj object.Object, version uint64) {
		op, err := object.Put(obj, version)
		if err != nil {
			t.Fatal(err)
		}
		txn.Ops = append(txn.Ops, op)
	}
	for i, image := range []string{"one", "two", "three"} {
		set.Spec.Template.Spec.Containers = []corev1.Container{{Name: "c", Image: image}}
		rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{
			Name: set.Name + "-" + image, Namespace: "default", UID: types.UID(image), CreationTimestamp: metav1.Now(),
			OwnerReferences: []metav1.OwnerReference{object.ControllerRef(set)},
		}}
		rev.Spec.Number = int64(i + 1)
		rev.Spec.Template = *set.Spec.Template.DeepCopy()
		if i == 0 {
			rev.Status.Healthy = &rev.CreationTimestamp
		}
		put(rev, 0)
	}
	set.Status = appsv1.DaemonSetStatus{ObservedGeneration: set.Generation, DesiredNumberScheduled: 3, NumberAvailable: 2, UpdatedNumberScheduled: 1}
	put(set, object.Version(set))
	if _, err := w.Consensus.Commit(t.Context(), txn); err != nil {
		t.Fatal(err)
	}
	return w, skeinv1connect.NewRolloutServiceClient(w.Dial(w.Server.SocketHandler(), ""))
}

func TestDaemonSetStatusAndHistory(t *testing.T) {
	t.Parallel()
	_, client := rollingDaemonSet(t)
	status, err := client.RolloutStatus(t.Context(), &skeinv1.RolloutStatusRequest{Object: logsRef})
	if want := "2 of 3 available, 1 of 3 updated"; err != nil || status.GetText() != want {
		t.Errorf("RolloutStatus() = %q, %v; want %q", status.GetText(), err, want)
	}
	history, err := client.RolloutHistory(t.Context(), &skeinv1.RolloutHistoryRequest{Object: logsRef})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, row := range history.GetTable().GetRows() {
		cells := row.GetCells()
		got = append(got, cells[0]+" "+cells[2]+" "+cells[4])
	}
	if diff := cmp.Diff([]string{"3 three rolling out", "2 two replaced", "1 one healthy"}, got); diff != "" {
		t.Errorf("history (-want +got):\n%s", diff)
	}
	detail, err := client.RolloutHistory(t.Context(), &skeinv1.RolloutHistoryRequest{Object: logsRef, Revision: 2})
	if err != nil || !strings.Contains(detail.GetText(), "logs0-two") {
		t.Errorf("RolloutHistory() of revision 2 = %q, %v; want a description of logs0-two", detail.GetText(), err)
	}
	if _, err := client.RolloutHistory(t.Context(), &skeinv1.RolloutHistoryRequest{Object: logsRef, Revision: 9}); err == nil || !strings.Contains(err.Error(), "has no revision 9") {
		t.Errorf("RolloutHistory() of an unknown revision = %v, want a not-found error", err)
	}
}

func TestDaemonSetUndo(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change          skeinv1.RolloutChange
		to              int64
		image, hint     string
		moreGenerations int64
	}{
		"last healthy revision": {skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO, 0, "one", "", 1},
		"by number":             {skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO, 2, "two", "", 1},
		"unknown revision":      {skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO, 9, "three", "skein rollout history ds/logs0", 0},
		"pause":                 {skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE, 0, "three", "OnDelete", 0},
	} {
		t.Run(name, func(t *testing.T) {
			w, client := rollingDaemonSet(t)
			want := getDaemonSet(w, t).Generation + tt.moreGenerations
			_, err := client.ChangeRollout(t.Context(), &skeinv1.ChangeRolloutRequest{Object: logsRef, Change: tt.change, ToRevision: tt.to})
			if (err != nil) != (tt.hint != "") || err != nil && !strings.Contains(apitest.Hint(err), tt.hint) {
				t.Errorf("got %v, want an error with hint %q", err, tt.hint)
			}
			if set := getDaemonSet(w, t); set.Spec.Template.Spec.Containers[0].Image != tt.image || set.Generation != want {
				t.Errorf("got image %s at generation %d, want %s at %d", set.Spec.Template.Spec.Containers[0].Image, set.Generation, tt.image, want)
			}
		})
	}
}
