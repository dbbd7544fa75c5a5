package snapshots_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/snapshotfile"
)

// applyEveryKind applies an object of each writable kind, and creates or changes some with other
// commands.
func applyEveryKind(w *apitest.World) {
	w.T.Helper()
	apitest.ForWritableKinds(func(kind string) {
		if kind != object.KindLease { // never restored
			w.ApplyMany(w.T, kind, "one-"+strings.ToLower(kind), 1, 1)
		}
	})
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
	w.MustApply("{apiVersion: v1, kind: ConfigMap, metadata: {name: till, namespace: shop, labels: {a: b}}, data: {a: b}}")
	alone := &skeinv1.ApplyRequest{Manifest: []byte(strings.ReplaceAll(apitest.WebManifest, "web", "alone")), CreateOnly: true} // like "skein run"
	if _, err := w.Root.Apply(w.T.Context(), alone); err != nil {
		w.T.Fatal(err)
	}
	patchObject(w, "deployment", "alone", `{"metadata":{"labels":{"by":"hand"},"annotations":{"note":"x"}},"spec":{"paused":true}}`)
}

func patchObject(w *apitest.World, kind, name, patch string) {
	w.T.Helper()
	req := &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: kind, Name: name}, MergePatch: []byte(patch)}
	if _, err := w.Root.Patch(w.T.Context(), req); err != nil {
		w.T.Fatal(err)
	}
}

// userObjects returns the decrypted user objects, by key.
func userObjects(w *apitest.World) map[string]any {
	w.T.Helper()
	out := map[string]any{}
	apitest.ForWritableKinds(func(kind string) {
		for _, row := range w.Consensus.Store().List(kind, "", "") {
			open, err := w.Server.Store.Unsealed(row)
			if err != nil {
				w.T.Fatal(err)
			}
			var doc map[string]any
			if err := json.Unmarshal(open.Body, &doc); err != nil {
				w.T.Fatal(err)
			}
			meta := doc["metadata"].(map[string]any)
			for _, field := range []string{"uid", "creationTimestamp", "generation", "managedFields"} {
				delete(meta, field)
			}
			if kind == object.KindCustomResourceDefinition { // the restore establishes it again
				for _, c := range doc["status"].(map[string]any)["conditions"].([]any) {
					delete(c.(map[string]any), "lastTransitionTime")
				}
			}
			out[row.Key.String()] = doc
		}
	})
	return out
}

func actions(out *skeinv1.RestoreSnapshotResponse) map[string]int {
	count := map[string]int{}
	for _, a := range out.GetApplied() {
		count[a.GetAction()]++
	}
	return count
}

// The restore must also work on a new cluster, whose leader has not written any Service since it
// started.
func TestRestoreEveryKindOnNewCluster(t *testing.T) {
	w := apitest.New(t)
	applyEveryKind(w)
	want := userObjects(w)
	other := apitest.Start(t)
	if _, err := other.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{}); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, userObjects(other)); diff != "" {
		t.Errorf("(-before +restored):\n%s", diff)
	}
}

func TestRestoreReportsOnlyChanges(t *testing.T) {
	w := apitest.New(t)
	applyEveryKind(w)
	want := userObjects(w)
	file := w.SaveSnapshot()
	before := w.Consensus.Store().Index()
	out, err := w.RestoreSnapshot(file, &skeinv1.RestoreSnapshotRequest{Prune: true})
	if err != nil {
		t.Fatal(err)
	}
	if got := actions(out); len(got) != 1 || got["unchanged"] != len(want) || w.Consensus.Store().Index() != before {
		t.Errorf("restore without changes: got actions %v and %d new log entries; want all unchanged and no entries", got, w.Consensus.Store().Index()-before)
	}

	patchObject(w, "deployment", "alone", `{"metadata":{"labels":{"by":null,"later":"x"}},"spec":{"paused":null,"replicas":7}}`)
	patchObject(w, "configmap", "one-configmap0", `{"data":{"more":"x"}}`)
	if out, err = w.RestoreSnapshot(file, &skeinv1.RestoreSnapshotRequest{}); err != nil {
		t.Fatal(err)
	}
	if got := actions(out); got["configured"] != 2 || got["unchanged"] != len(want)-2 {
		t.Errorf("got actions %v, want 2 configured", got)
	}
	if diff := cmp.Diff(want, userObjects(w)); diff != "" {
		t.Errorf("(-before +restored):\n%s", diff)
	}
}

func TestRestoreIgnoresBuiltinObjects(t *testing.T) {
	w := apitest.New(t)
	file := w.SaveSnapshot()
	account := &corev1.ServiceAccount{}
	account.Namespace = "default"
	account.Name = "default"
	account.UID = "account"
	account.Annotations = map[string]string{object.AnnotationBuiltin: "true"}
	w.Put(account)
	for _, prune := range []bool{false, true} {
		out, err := w.RestoreSnapshot(file, &skeinv1.RestoreSnapshotRequest{Prune: prune})
		if _, exists := w.Consensus.Store().Get(object.KeyOf(account)); err != nil || len(out.GetKept()) > 0 || !exists {
			t.Errorf("restore with prune=%t: error %v, kept %v, account exists: %t; want it unreported and intact", prune, err, out.GetKept(), exists)
		}
	}
}

func getPod(w *apitest.World, name string) *corev1.Pod {
	w.T.Helper()
	row, ok := w.Consensus.Store().Get(state.Key{Kind: object.KindPod, Namespace: "default", Name: name})
	if !ok {
		w.T.Fatalf("Pod %s not found", name)
	}
	p, err := object.Decode[corev1.Pod](row)
	if err != nil {
		w.T.Fatal(err)
	}
	return p
}

func TestRestoreDoesNotRerunCompletedPods(t *testing.T) {
	w := apitest.New(t)
	for name, policy := range map[string]string{"migration": "OnFailure", "server": "Always"} {
		w.MustApply(fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {name: %s}, spec: {restartPolicy: %s, containers: [{name: c, image: i}]}}", name, policy))
		p := getPod(w, name)
		p.Status = corev1.PodStatus{Phase: corev1.PodSucceeded}
		w.Put(p)
	}
	other := apitest.Start(t)
	if _, err := other.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{}); err != nil {
		t.Fatal(err)
	}
	if done, server := getPod(other, "migration"), getPod(other, "server"); done.Status.Phase != corev1.PodSucceeded || server.Status.Phase == corev1.PodSucceeded {
		t.Errorf("got phases %q (migration) and %q (server), want only the migration to have succeeded", done.Status.Phase, server.Status.Phase)
	}
}

func TestRestoreReallocatesTakenServiceAddress(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(apitest.NodePortService("web", ""))
	file := w.SaveSnapshot()
	old := w.Services()[0]
	other := apitest.Start(t)
	taken := fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: first}, spec: {type: NodePort, clusterIP: %s, selector: {a: b}, ports: [{port: 80, nodePort: %d}]}}",
		old.Spec.ClusterIP, old.Spec.Ports[0].NodePort)
	other.MustApply(taken)
	if _, err := other.RestoreSnapshot(file, &skeinv1.RestoreSnapshotRequest{}); err != nil {
		t.Fatal(err)
	}
	first, web := other.Services()[0], other.Services()[1]
	if web.Spec.ClusterIP == "" || web.Spec.ClusterIP == first.Spec.ClusterIP || web.Spec.Ports[0].NodePort == first.Spec.Ports[0].NodePort {
		t.Errorf("restored Service has address %s and port %d, want unused ones", web.Spec.ClusterIP, web.Spec.Ports[0].NodePort)
	}
	if web.Spec.Ports[1].NodePort != old.Spec.Ports[1].NodePort {
		t.Errorf("got node port %d, want the original %d", web.Spec.Ports[1].NodePort, old.Spec.Ports[1].NodePort)
	}
}

func TestRestoreBatchLimits(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; skipped with -short")
	}
	w := apitest.New(t)
	for i := range 3 {
		w.MustApply(fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: big%d}, data: {a: %s}}", i, bytes.Repeat([]byte("x"), 900_000)))
	}
	other := apitest.Start(t)
	if _, err := other.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{}); err != nil || len(other.Consensus.Store().List(object.KindConfigMap, "", "")) != 3 {
		t.Errorf("the ConfigMaps were not restored: %v", err)
	}
}

func TestPassphraseDecryptsSecretsOnAnyCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; skipped with -short")
	}
	const passphrase = "correct horse battery"
	w := apitest.New(t)
	applyEveryKind(w)
	want := userObjects(w)
	save := func(passphrase string) ([]byte, *skeinv1.SnapshotHeader) {
		t.Helper()
		file := new(bytes.Buffer)
		header, err := w.Server.WriteSnapshot(t.Context(), file, passphrase)
		if err != nil {
			t.Fatal(err)
		}
		return file.Bytes(), header
	}
	plain, _ := save("")
	file, header := save(passphrase)
	if header.GetFormat() != snapshotfile.FormatSealed {
		t.Errorf("format %d would let a build without passphrase support skip the Secrets", header.GetFormat())
	}
	if _, err := w.Server.WriteSnapshot(t.Context(), io.Discard, "short"); err == nil {
		t.Error("a short passphrase was accepted")
	}
	if out, err := w.RestoreSnapshot(file, &skeinv1.RestoreSnapshotRequest{}); err != nil || actions(out)["unchanged"] != len(want) {
		t.Errorf("restore on the same cluster without the passphrase: got actions %v, %v; want all unchanged", actions(out), err)
	}

	other := apitest.Start(t)
	other.UseOtherSealingKey()
	for _, wrong := range []string{"", "another passphrase"} {
		_, err := other.RestoreSnapshot(file, &skeinv1.RestoreSnapshotRequest{Passphrase: wrong})
		apitest.WantError(t, err, connect.CodeInvalidArgument, backend.ExitUsage)
	}
	if n := len(userObjects(other)); n != 1 {
		t.Fatalf("got %d objects after a rejected restore, want 1", n)
	}
	out, err := other.RestoreSnapshot(file, &skeinv1.RestoreSnapshotRequest{Passphrase: passphrase})
	if err != nil || len(out.GetUnopened()) != 0 {
		t.Fatal(out, err)
	}
	if diff := cmp.Diff(want, userObjects(other)); diff != "" {
		t.Errorf("(-before +restored):\n%s", diff)
	}

	// A snapshot saved without a passphrase is still restored, and reports the skipped Secrets.
	third := apitest.Start(t)
	third.UseOtherSealingKey()
	out, err = third.RestoreSnapshot(plain, &skeinv1.RestoreSnapshotRequest{})
	if err != nil || len(out.GetUnopened()) != 1 || out.GetUnopened()[0].GetName() != "one-secret0" {
		t.Fatalf("restore without a passphrase skipped %v with error %v; want only one-secret0 skipped", out.GetUnopened(), err)
	}
	if n := len(userObjects(third)); n != len(want)-1 {
		t.Errorf("%d objects were restored, want %d", n, len(want)-1)
	}
}

// During a stuck rollout the previous revision's Pods keep serving. A new cluster has none of those
// Pods, so it must start with that revision.
func TestRestoredDeploymentStartsWithLastServedRevision(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		healthy map[int64]bool
		failed  int64 // failed and rolled back
		want    string
		action  string
	}{
		"stuck rollout":             {map[int64]bool{1: true, 2: true}, 0, "web:2", "created with revision 2, the last complete one; revision 3 was incomplete when the snapshot was saved"},
		"rolled back":               {map[int64]bool{1: true, 2: true}, 3, "web:2", "created with revision 2, "},
		"newest revision complete":  {map[int64]bool{2: true, 3: true}, 0, "web:3", "created"},
		"no revision ever complete": {nil, 0, "web:3", "created"},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "d"}}
			d.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}
			template := func(n int64) corev1.PodTemplateSpec {
				return corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "web"}}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: fmt.Sprintf("web:%d", n)}}}}
			}
			d.Spec.Template = template(3)
			controls := true
			for n := int64(1); n <= 3; n++ {
				hash := fmt.Sprintf("hash%d", n)
				rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{
					Name: "web-" + hash, Namespace: "default", UID: types.UID(hash), Labels: map[string]string{object.LabelTemplateHash: hash},
					OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: object.KindDeployment, Name: "web", UID: "d", Controller: &controls}},
				}}
				rev.Spec = object.RevisionSpec{Number: n, Template: template(n)}
				rev.Spec.Template.Labels[object.LabelTemplateHash] = hash
				if tt.healthy[n] {
					rev.Status.Healthy = &metav1.Time{Time: time.Unix(n, 0)}
				}
				if tt.failed == n {
					rev.Status.Failure = &object.RevisionFailure{Reason: "Unready"}
					d.Annotations = map[string]string{object.AnnotationRollbackTarget: `{"wanted":"hash3","revision":"web-hash2","by":"rollback"}`}
				}
				w.Put(rev)
			}
			object.Default(d)
			w.Put(d)
			other := apitest.Start(t)
			out, err := other.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{})
			if err != nil {
				t.Fatal(err)
			}
			row, _ := other.Consensus.Store().Get(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: "web"})
			got, err := object.Decode[appsv1.Deployment](row)
			if err != nil || got.Spec.Template.Spec.Containers[0].Image != tt.want || got.Spec.Template.Labels[object.LabelTemplateHash] != "" {
				t.Errorf("got template %+v, %v; want image %s", got.Spec.Template, err, tt.want)
			}
			if action := out.GetApplied()[len(out.GetApplied())-1].GetAction(); !strings.HasPrefix(action, tt.action) || tt.action == "created" && action != tt.action {
				t.Errorf("got %q, want %q", action, tt.action)
			}
		})
	}
}
