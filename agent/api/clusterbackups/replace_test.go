package clusterbackups_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const replicated = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: pg, namespace: shop}
spec:
  replicas: %d
  serviceName: pg
  selector: {matchLabels: {app: pg}}
  template: {metadata: {labels: {app: pg}}, spec: {containers: [{name: c, image: "db:1"}]}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
`

// addMember creates the claim and the running Pod of a member of the StatefulSet pg.
func (w *world) addMember(ordinal int) {
	name := fmt.Sprint("pg-", ordinal)
	w.MustApply("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-" + name + ", namespace: shop}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}")
	w.bind("data-"+name, "n1")
	owner := metav1.NewControllerRef(w.get(object.KindStatefulSet, "pg"), appsv1.SchemeGroupVersion.WithKind(object.KindStatefulSet))
	w.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name), OwnerReferences: []metav1.OwnerReference{*owner}},
		Spec: corev1.PodSpec{NodeName: "n1", Volumes: []corev1.Volume{
			{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data-" + name}}},
		}},
	})
}

// startReplicated returns a cluster with a database of two members, and its backup.
func startReplicated(t *testing.T) (*world, *backup) {
	w := startShop(t)
	w.MustApply(fmt.Sprintf(replicated, 2))
	w.addMember(0)
	w.addMember(1)
	return w, w.mustExport("")
}

func (w *world) held() (names []string) {
	for _, row := range w.Consensus.Store().List(object.KindPersistentVolumeClaim, "shop", "") {
		if w.claim(row.Key.Name).Annotations["backup.skein.dev/restoring"] != "" {
			names = append(names, row.Key.Name)
		}
	}
	slices.Sort(names)
	return names
}

func (w *world) status() string {
	w.T.Helper()
	out, err := w.Root.Status(w.T.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		w.T.Fatal(err)
	}
	return strings.Join(strings.Fields(out.GetText()), " ")
}

// prepareReplace runs the second phase, and acts as the node that stops the deleted Pods.
func (w *world) prepareReplace(b *backup) {
	w.T.Helper()
	pods := w.Consensus.Store().Changed(state.Selector{Kind: object.KindPod})
	defer pods.Close()
	done := make(chan error)
	go func() {
		_, err := w.restore(b, &request{Phase: prepare, Replace: true})
		done <- err
	}()
	for {
		select {
		case err := <-done:
			if left := w.Consensus.Store().List(object.KindPod, "shop", ""); err != nil || len(left) > 0 {
				w.T.Fatalf("the phase ended with error %v and %d running Pods", err, len(left))
			}
			return
		case <-pods.C():
		}
		for _, row := range w.Consensus.Store().List(object.KindPod, "shop", "") {
			if w.get(object.KindPod, row.Key.Name).GetDeletionTimestamp() == nil {
				continue
			}
			if !slices.Contains(w.held(), "data-"+row.Key.Name) {
				w.T.Errorf("pod %s was deleted while its replacement could start", row.Key.Name)
			}
			w.Consensus.Commit(w.T.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Delete(row.Key, object.AnyVersion)}})
		}
	}
}

func TestReplaceStopsEveryMemberUntilAllDataIsRestored(t *testing.T) {
	w, b := startReplicated(t)
	if got := w.mustRestore(b, &request{Phase: plan, Replace: true}).GetStoppedPods(); len(got) != 2 || len(w.held()) > 0 {
		t.Fatalf("the plan lists the Pods %v and holds %v, want two Pods and no change", got, w.held())
	}
	for range 2 { // the second time as after an interruption
		w.prepareReplace(b)
		if diff := cmp.Diff([]string{"data", "data-pg-0", "data-pg-1", "wal"}, w.held()); diff != "" {
			t.Fatalf("held claims (-want +got):\n%s", diff)
		}
	}
	const abandon = "skein annotate pvc data data-pg-0 data-pg-1 wal backup.skein.dev/restoring- -n shop"
	if got := w.status(); strings.Count(got, "is being restored from backup b1") != 1 || !strings.Contains(got, abandon) {
		t.Errorf("status does not report the unfinished restore once, with one command:\n%s", got)
	}
	if _, err := w.restore(b, &request{Phase: plan, SkipExisting: true}); err == nil {
		t.Error("a restore without Replace accepts data that is partly replaced")
	}
	_, err := w.Apply(`{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: shop}, spec: {nodeName: n1, containers: [{name: c, image: "db:1"}],
  volumes: [{name: v, persistentVolumeClaim: {claimName: data-pg-0}}]}}`)
	if err == nil || !strings.Contains(err.Error(), "is being restored") {
		t.Errorf("creating a Pod that bypasses the scheduler: %v, want a refusal", err)
	}
	if objects := w.mustExport("").objects; !strings.Contains(string(objects), "data-pg-0") {
		t.Error("a backup during the restore lacks the claims")
	}
	w.mustRestore(b, &request{Phase: workloads, Replace: true})
	if held := w.held(); len(held) > 0 || strings.Contains(w.status(), "restore") {
		t.Errorf("after the restore, %v are held and status is:\n%s", held, w.status())
	}
}

func TestReplaceStopsMembersThatAreNewerThanTheBackup(t *testing.T) {
	w, b := startReplicated(t)
	w.MustApply(fmt.Sprintf(replicated, 3))
	w.addMember(2)
	if got := w.mustRestore(b, &request{Phase: plan, Replace: true}).GetWarnings(); !strings.Contains(fmt.Sprint(got), "data-pg-2 is not in the backup") {
		t.Errorf("warnings = %q, want one about the third claim", got)
	}
	w.prepareReplace(b)
	if got := w.status(); !strings.Contains(got, "skein scale statefulset/pg --replicas 3") {
		t.Errorf("status does not report the stopped StatefulSet:\n%s", got)
	}

	// A backup of the stopped cluster restores running workloads.
	other := start(t)
	during := w.mustExport("")
	other.restoreAll(during, "", false)
	if n := *other.get(object.KindStatefulSet, "pg").(*appsv1.StatefulSet).Spec.Replicas; n != 3 || len(other.held()) > 0 {
		t.Errorf("a backup from during the restore gives %d replicas and the held claims %v, want 3 and none", n, other.held())
	}

	w.mustRestore(b, &request{Phase: workloads, Replace: true})
	if n := *w.get(object.KindStatefulSet, "pg").(*appsv1.StatefulSet).Spec.Replicas; n != 2 || len(w.held()) > 0 {
		t.Errorf("after the restore: %d replicas and the held claims %v, want 2 and none", n, w.held())
	}
}

func TestReplaceRefusesAMemberThatWouldKeepNewerData(t *testing.T) {
	w, b := startReplicated(t)
	b.groups = slices.DeleteFunc(b.groups, func(g *skeinv1.RestoreGroup) bool { return g.GetClaims()[0] == "data-pg-1" })
	if _, err := w.restore(b, &request{Phase: prepare, Replace: true}); err == nil || !strings.Contains(err.Error(), "data-pg-1 is not in the backup") || len(w.held()) > 0 {
		t.Errorf("got error %v and the held claims %v, want a refusal that names data-pg-1", err, w.held())
	}
}

func TestServicesStartAfterTheirDependencies(t *testing.T) {
	old := startShop(t)
	old.MustApply(strings.Replace(shop, "metadata: {name: db, namespace: shop}", "metadata: {name: db, namespace: shop, labels: {app: db}}", 1))
	for name, dependsOn := range map[string]string{"api": "db:restart,inactive", "web": "api,db", "cache": ""} {
		old.MustApply(fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s, namespace: shop, labels: {app: %[1]s}, annotations: {compose.skein.dev/depends-on: %q}},
  spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: "db:1"}]}}}}`, name, dependsOn))
	}
	b := old.mustExport("")
	w := start(t)
	w.mustRestore(b, &request{Phase: prepare})
	w.bind("data", "n1")
	w.bind("wal", "n1")
	names := func(list []*skeinv1.Applied) (out []string) {
		for _, a := range list {
			out = append(out, a.GetObject().GetName())
		}
		slices.Sort(out)
		return out
	}
	for i, want := range []string{"3 [cache db] [db]", "3 [api] [api]", "3 [web] []"} {
		out := w.mustRestore(b, &request{Phase: workloads, Step: int32(i + 1)})
		if got := fmt.Sprint(out.GetSteps(), names(out.GetApplied()), names(out.GetDependencies())); got != want {
			t.Errorf("step %d: steps, objects and dependencies = %s, want %s", i+1, got, want)
		}
	}

	// With Replace, a claim is held until the step of its service.
	w.MustApply(strings.Replace(shop, "metadata: {name: db, namespace: shop}", "metadata: {name: db, namespace: shop, labels: {app: db}, annotations: {compose.skein.dev/depends-on: cache}}", 1))
	w.blobs.data = old.blobs.data
	w.Backend.Cfg.Images = old.blobs
	b = w.mustExport("")
	w.prepareReplace(b)
	for step, want := range []int{2, 0} {
		w.mustRestore(b, &request{Phase: workloads, Replace: true, Step: int32(step + 1)})
		if len(w.held()) != want {
			t.Errorf("after step %d, %v are held; want %d claims", step+1, w.held(), want)
		}
	}
}
