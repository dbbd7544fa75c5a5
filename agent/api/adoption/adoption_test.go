package adoption_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/volume/names"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/volumename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const claimManifest = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`

var digest = "sha256:" + strings.Repeat("a", 64)

// A world is a cluster whose node n1 has the unknown volume pvc-old of the claim default/ledger.
type world struct {
	*apitest.World
	backend.VolumeNames
	registry *names.Registry
}

func (w *world) Registry() *names.Registry { return w.registry }

func newWorld(t *testing.T) *world {
	w := &world{World: apitest.New(t)}
	w.Consensus.SetLeader("n1")
	w.registry = names.New(w.Consensus.Store(), func() volumename.Origin { return volumename.Origin{Cluster: "c1"} })
	w.Backend.Cfg.Names = w

	name := &skeinv1.VolumeName{
		Project: "default", Claim: "ledger", Source: "dir:ledger", Size: "1Gi", Generation: 3, Cluster: "c0",
		Annotations: map[string]string{"compose.skein.dev/folder": "sum"},
		Ran:         []*skeinv1.ServiceRun{{Service: "db", Image: "postgres:17", Digest: digest}},
	}
	found := &skeinv1.UnassignedData{Volume: "pvc-old", Form: "directory", Path: "/disk/pvc-old", Generation: 3, Name: name}
	if _, err := w.registry.Report("n1", &skeinv1.ReportNamesRequest{HasProjects: true, Unassigned: []*skeinv1.UnassignedData{found}}); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *world) adoptAs(role string) (*skeinv1.AdoptVolumeResponse, error) {
	token, err := w.Root.CreateToken(w.T.Context(), &skeinv1.CreateTokenRequest{Role: role})
	if err != nil {
		w.T.Fatal(err)
	}
	client := skeinv1connect.NewUnknownVolumeServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
	return client.AdoptVolume(w.T.Context(), &skeinv1.AdoptVolumeRequest{Claim: "ledger", Volume: "pvc-old"})
}

func (w *world) claim() *corev1.PersistentVolumeClaim {
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: "default", Name: "ledger"})
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		w.T.Fatal(err)
	}
	return claim
}

func TestOnlyAdministratorsAdopt(t *testing.T) {
	w := newWorld(t)
	_, err := w.adoptAs("edit")
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
}

func TestAdoptionCreatesClaimAndPinsImages(t *testing.T) {
	w := newWorld(t)
	overview, err := w.Server.Diagnoser.Overview(t.Context())
	if err != nil || !strings.Contains(strings.Join(overview.Warnings, "\n"), `"skein volume undelete ledger -n default --volume pvc-old"`) {
		t.Errorf("status returned %v and %+v", err, overview)
	}

	if _, err := w.adoptAs("admin"); err != nil {
		t.Fatal(err)
	}
	if got := w.claim().Annotations; got[release.AnnotationSource] != "dir:ledger" || got["compose.skein.dev/folder"] != "sum" {
		t.Errorf("the claim has the annotations %v, with which an apply would copy its local files again", got)
	}
	if got := storage.OwnershipOf(w.Backend.VolumeOf("default", "ledger")); got != (storage.Ownership{Generation: 3}) {
		t.Errorf("the volume has the ownership %+v", got)
	}
	history, err := object.ReadHistory(w.Consensus.Store(), object.ProjectHistoryKey("default"))
	if err != nil || history.Hold == nil || history.Hold.Digests["postgres:17"] != digest {
		t.Errorf("got %v and the history %+v, want a hold with the digest", err, history)
	}

	if _, err := w.adoptAs("admin"); err == nil || len(w.Backend.UnknownVolumes()) > 0 {
		t.Error("the volume is still unknown")
	}
}

// report adds an unknown volume of a claim in the namespace default, on another node.
func (w *world) report(volume, claim string, deleted bool) {
	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: volume, UID: types.UID(volume)}})
	name := &skeinv1.VolumeName{Project: "default", Claim: claim, Deleted: deleted, Generation: 1}
	found := &skeinv1.UnassignedData{Volume: volume, Form: "directory", Generation: 1, Name: name}
	if _, err := w.registry.Report(volume, &skeinv1.ReportNamesRequest{HasProjects: true, Unassigned: []*skeinv1.UnassignedData{found}}); err != nil {
		w.T.Fatal(err)
	}
}

func TestAdoptedDataIsNotReplacedByMistake(t *testing.T) {
	w := newWorld(t)
	w.report("pvc-deleted", "ledger", true)
	if overview, err := w.Server.Diagnoser.Overview(t.Context()); err != nil || strings.Contains(strings.Join(overview.Warnings, "\n"), "--volume pvc-deleted") {
		t.Errorf("status returned %v and suggests the deleted volume: %+v", err, overview)
	}
	if _, err := w.adoptAs("admin"); err != nil {
		t.Fatal(err)
	}

	client := skeinv1connect.NewUnknownVolumeServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	_, err := client.AdoptVolume(t.Context(), &skeinv1.AdoptVolumeRequest{Claim: "ledger", Volume: "pvc-deleted"})
	if err == nil || w.claim().Spec.VolumeName != "pvc-old" {
		t.Errorf("got %v, and the deleted volume has replaced the adopted one", err)
	}

	w.report("pvc-other", "ledger", false)
	if _, err := client.AdoptVolume(t.Context(), &skeinv1.AdoptVolumeRequest{Claim: "ledger", Volume: "pvc-other"}); err != nil {
		t.Fatal(err)
	}
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: "pvc-old"})
	if pv, err := object.Decode[corev1.PersistentVolume](row); err != nil || !storage.Retained(pv) {
		t.Errorf("got %v, and the replaced volume would expire", err)
	}
}

func TestPartlyAdoptedProjectDoesNotStart(t *testing.T) {
	w := newWorld(t)
	w.report("pvc-media", "media", false)
	if _, err := w.adoptAs("admin"); err != nil {
		t.Fatal(err)
	}

	_, err := w.Apply(strings.Replace(claimManifest, "name: ledger", "name: media, annotations: {compose.skein.dev/source: 'volume:media'}", 1))
	if !strings.Contains(apitest.Hint(err), "skein volume undelete media -n default --volume pvc-media") {
		t.Errorf("apply returned %v, want a refusal", err)
	}
	if _, created := w.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: "default", Name: "media"}); created {
		t.Error("the claim was created")
	}
}

func TestAdoptionKeepsVolumeOfEarlierApply(t *testing.T) {
	w := newWorld(t)
	applied, err := w.Apply(claimManifest)
	if err != nil || !strings.Contains(strings.Join(applied.GetWarnings(), "\n"), "does not get its earlier data") {
		t.Fatalf("apply returned %v and %v, want a warning", err, applied)
	}

	claim := w.claim()
	empty := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "empty"}.Object()
	storage.BindClaim(claim, empty)
	w.Put(claim)
	w.Put(empty)

	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "ledger"}}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db", UID: "db"},
		Spec:       corev1.PodSpec{NodeName: "n1", Volumes: []corev1.Volume{{Name: "data", VolumeSource: source}}},
	}
	w.Put(pod)
	if _, err := w.adoptAs("admin"); err == nil || !strings.Contains(err.Error(), "pod/db") {
		t.Errorf("while a Pod uses the claim: got %v, want a refusal", err)
	}

	pod.Status.Phase = corev1.PodSucceeded
	w.Put(pod)
	res, err := w.adoptAs("admin")
	if err != nil || res.GetReplaced() != empty.Name || w.claim().Spec.VolumeName != "pvc-old" {
		t.Errorf("got %v and %v, and the claim has the volume %s", err, res, w.claim().Spec.VolumeName)
	}
	if _, kept := w.Consensus.Store().Get(object.KeyOf(empty)); !kept {
		t.Error("the claim's previous volume was deleted")
	}
}
