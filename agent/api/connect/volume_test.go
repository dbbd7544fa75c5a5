package connect_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestRemoveNodeWithOnlyCopyOfVolume(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"}})
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)
	_, err := w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: "n2", Force: true})
	if info := apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe); !strings.Contains(err.Error(), "default/data") || !strings.Contains(info.GetHint(), "--volumes") {
		t.Errorf("RemoveNode() = %v with hint %q; want the claim named and a hint about --volumes", err, info.GetHint())
	}
	if _, exists := w.Consensus.Store().Get(object.KeyOf(v)); !exists {
		t.Fatal("a rejected removal deleted the volume")
	}
	done, err := w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: "n2", Volumes: true})
	if err != nil || !strings.Contains(done.GetMessage(), "default/data") {
		t.Fatalf("RemoveNode() with Volumes = %v, %v; want a message that names the lost claim", done, err)
	}
	row, _ := w.Consensus.Store().Get(object.KeyOf(claim))
	if claim, err = object.Decode[corev1.PersistentVolumeClaim](row); err != nil || claim.Status.Phase != corev1.ClaimLost || claim.Spec.VolumeName == "" {
		t.Errorf("got claim phase %s and volume %q, %v; want phase Lost with the volume name kept", claim.Status.Phase, claim.Spec.VolumeName, err)
	}
	if _, exists := w.Consensus.Store().Get(object.KeyOf(v)); exists {
		t.Error("the volume is still listed")
	}
}

func TestRemoveNodeListsExistingClaimsFirst(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"}})
	for i, claim := range []string{"diary", "diary", "diary", "diary", "diary", "old", "shop"} {
		c := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: claim, Namespace: "default", UID: "c"}}
		v := storage.ProvisionedVolume{Claim: c, Node: "n2", UID: "v"}.Object()
		v.Name = fmt.Sprintf("pvc-%d", i)
		if claim != "shop" {
			storage.ReleaseVolume(v, time.Unix(1_800_000_000, 0))
		}
		w.Put(v)
	}
	_, err := w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: "n2", Force: true})
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe)
	if want := "persistentvolumeclaim default/shop, default/diary (deleted, 5 volumes), default/old (deleted);"; !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestDeleteVolumeSuggestsUndelete(t *testing.T) {
	w := apitest.New(t)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	storage.ReleaseVolume(v, time.Now().Add(time.Hour))
	w.Put(v)
	request := &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "pv", Name: v.Name}}, GraceSeconds: -1}
	done, err := w.Root.Delete(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}
	if warnings := strings.Join(done.GetWarnings(), "\n"); !strings.Contains(warnings, "skein volume undelete data -n default --volume "+v.Name) {
		t.Errorf("got warnings %q, want one that suggests undelete", warnings)
	}
	request.GraceSeconds = 0
	if done, err = w.Root.Delete(t.Context(), request); err != nil || len(done.GetWarnings()) > 0 {
		t.Errorf("forced Delete(): got warnings %q, %v; want none", done.GetWarnings(), err)
	}
}

func TestDeleteInCopyPromisesOnlyDataThatIsKept(t *testing.T) {
	namespace := &skeinv1.ObjectRef{Kind: "namespace", Name: "pr"}
	expiry := &cluster.CopyExpiry{ID: "e", Remaining: time.Hour}
	for name, tt := range map[string]struct {
		ref    *skeinv1.ObjectRef
		expiry *cluster.CopyExpiry
		want   string
	}{
		"namespace":                {namespace, expiry, "is deleted permanently"},
		"namespace without expiry": {namespace, nil, "skein volume undelete data -n pr"},
		"claim":                    {&skeinv1.ObjectRef{Kind: "pvc", Namespace: "pr", Name: "data"}, expiry, "once the copy pr expires"},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "pr", UID: "pr"}})
			w.Put(&cluster.ProjectCopy{ObjectMeta: metav1.ObjectMeta{Name: "pr", UID: "copy"}, Source: "shop", NamespaceUID: "pr", Expiry: tt.expiry})
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "pr", UID: "c"}}
			v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
			storage.BindClaim(claim, v)
			w.Put(v)
			w.Put(claim)

			done, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{tt.ref}, GraceSeconds: -1})
			if warnings := strings.Join(done.GetWarnings(), "\n"); err != nil || !strings.Contains(warnings, tt.want) {
				t.Errorf("got warnings %q, %v; want %q", warnings, err, tt.want)
			}
		})
	}
}
