package volumes_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakeNode implements backups for node n1. It records the content of a restored volume as the
// archive's bytes, or as the bucket prefix that the backup came from.
type fakeNode struct {
	backend.Backups
	content     map[string]string                // by volume
	bucket      map[string]*skeinv1.StoredBackup // by prefix
	related     []string
	diskPercent int64
	class       string // of the claims in the backup
	// The ledger's answers before and after the files are written.
	noRoomBefore, noRoomAfter string

	filled func(volume string) // may be nil
}

func (n *fakeNode) Fill(_ context.Context, start *skeinv1.FillVolumeStart, archives []io.Reader) (*skeinv1.FilledVolume, error) {
	body, err := io.ReadAll(io.MultiReader(archives...))
	if err != nil || string(body) == "damaged" {
		return nil, errors.Join(err, grouparchive.ErrDamaged)
	}
	n.content[start.GetVolume()] = string(body) + start.GetTarget().GetPrefix() + start.GetTarget().GetPassphrase()
	if n.filled != nil {
		n.filled(start.GetVolume())
	}
	return &skeinv1.FilledVolume{Size: "1Gi", Claim: "default/data", StorageClass: n.class}, nil
}

func (n *fakeNode) Archive(_ context.Context, _ *skeinv1.BackupSource, _ io.Writer, others ...*skeinv1.BackupSource) (*skeinv1.SavedVolume, error) {
	out := &skeinv1.SavedVolume{}
	for _, src := range others {
		out.Others = append(out.Others, &skeinv1.SavedClaim{Claim: src.GetClaim()})
	}
	return out, nil
}

func (n *fakeNode) List(_ context.Context, target *skeinv1.BackupTarget) ([]*skeinv1.StoredBackup, error) {
	if b := n.bucket[target.GetPrefix()]; b != nil {
		return []*skeinv1.StoredBackup{b}, nil
	}
	return nil, nil
}

func (n *fakeNode) VolumeUsage(context.Context, map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	return &skeinv1.VolumeUsageResponse{DiskBytes: 100, FreeBytes: 100 - n.diskPercent}, nil
}

func (n *fakeNode) PlaceRestore(context.Context, backend.RestoreRequest) (backend.RestorePlacement, error) {
	reserve := func(context.Context, map[string]int64) (string, error) { return n.noRoomAfter, nil }
	return backend.RestorePlacement{Node: "n1", Related: n.related, NoRoom: n.noRoomBefore, Reserve: reserve, Release: func() {}}, nil
}

type restoreWorld struct {
	*apitest.World
	*fakeNode
	server *volumes.Server
}

func newRestoreWorld(t *testing.T) *restoreWorld {
	w := &restoreWorld{World: apitest.New(t), fakeNode: &fakeNode{content: map[string]string{}}}
	w.Backend.Cfg.Backups = w.fakeNode
	w.Backend.Cfg.Restores = w.fakeNode
	w.Backend.Cfg.Volumes = w.fakeNode
	w.server = volumes.New(w.Backend)
	return w
}

// restoreFile restores a file with the main claim "data" and the other claim "wal".
func (w *restoreWorld) restoreFile(start *skeinv1.RestoreVolumeStart, data string) (*skeinv1.RestoreVolumeResponse, error) {
	var file bytes.Buffer
	index := grouparchive.Index{Main: grouparchive.Member{Claim: "default/data"}, Others: []grouparchive.Member{{Claim: "default/wal"}}}
	err := grouparchive.Write(&file, index, func(m grouparchive.Member, out io.Writer) error {
		_, err := io.WriteString(out, map[string]string{"data": data, "wal": "the log of the database"}[m.Name()])
		return err
	})
	if err != nil {
		w.T.Fatal(err)
	}
	return w.server.RestoreClaims(w.T.Context(), start, &file)
}

// claims returns the content of all claims.
func (w *restoreWorld) claims() map[string]string {
	out := map[string]string{}
	for _, row := range w.Consensus.Store().List(object.KindPersistentVolumeClaim, "default", "") {
		claim, _ := object.Decode[corev1.PersistentVolumeClaim](row)
		out[claim.Name] = w.content[claim.Spec.VolumeName]
	}
	return out
}

func (w *restoreWorld) volume(name string) *corev1.PersistentVolume {
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: name})
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		w.T.Fatal(err)
	}
	return v
}

func hasNotice(notices []string, text string) bool {
	return strings.Contains(strings.Join(notices, "\n"), text)
}

const (
	tables = "the tables of the database"
	log    = "the log of the database"
)

func TestRestoreFromGroupFile(t *testing.T) {
	for name, tt := range map[string]struct {
		claim string
		group bool
		want  map[string]string
		warns bool
	}{
		"by the main claim":  {"data", true, map[string]string{"data": tables, "wal": log}, false},
		"by the other claim": {"wal", true, map[string]string{"data": tables, "wal": log}, false},
		"only the main":      {"data", false, map[string]string{"data": tables}, true},
		"only the other":     {"wal", false, map[string]string{"wal": log}, true},
		"under another name": {"copy", true, map[string]string{"copy": tables}, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRestoreWorld(t)
			before := w.Consensus.Store().Index()
			out, err := w.restoreFile(&skeinv1.RestoreVolumeStart{Claim: tt.claim, Group: tt.group}, tables)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, w.claims()); diff != "" {
				t.Errorf("claims (-want +got):\n%s", diff)
			}
			if n := w.Consensus.Store().Index() - before; n != 1 {
				t.Errorf("%d transactions, want 1", n)
			}
			if w.content[out.GetVolume()] != tt.want[tt.claim] || len(out.GetOthers()) != len(tt.want)-1 || hasNotice(out.GetFilled().GetNotices(), "inconsistent") != tt.warns {
				t.Errorf("response = %v, want the named claim at the top level and a warning only for a partial restore", out)
			}
		})
	}
}

func TestFailedGroupRestoreChangesNoClaim(t *testing.T) {
	w := newRestoreWorld(t)
	if _, err := w.restoreFile(&skeinv1.RestoreVolumeStart{Claim: "data", Group: true}, "damaged"); err == nil {
		t.Fatal("a damaged backup was restored")
	}
	if got := w.claims(); len(got) > 0 || len(w.content) != 1 {
		t.Fatalf("claims %v, volumes %v; want no claim and the volume of wal", got, w.content)
	}
	for id := range w.content {
		if v := w.volume(id); v.DeletionTimestamp == nil || storage.VolumeNode(v) != "n1" {
			t.Errorf("the leftover volume is not being deleted on n1: %v", v)
		}
	}
}

func TestRestoreGroupFromBucket(t *testing.T) {
	const id, data, wal = "2026-12-20T030000Z", "default/data/", "default/wal/"
	for name, tt := range map[string]struct {
		bucket map[string]*skeinv1.StoredBackup
		want   map[string]string
		warns  bool
		key    string
	}{
		"earlier passphrase":  {map[string]*skeinv1.StoredBackup{data: {Id: id, Group: []string{"wal"}}, wal: {Id: id}}, map[string]string{"data": data + "old", "wal": wal + "old"}, false, "old"},
		"complete":            {map[string]*skeinv1.StoredBackup{data: {Id: id, Group: []string{"wal"}}, wal: {Id: id}}, map[string]string{"data": data, "wal": wal}, false, ""},
		"saved alone":         {map[string]*skeinv1.StoredBackup{data: {Id: id}, wal: {Id: id}}, map[string]string{"data": data}, true, ""},
		"a member is missing": {map[string]*skeinv1.StoredBackup{data: {Id: id, Group: []string{"wal"}}}, map[string]string{}, false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRestoreWorld(t)
			w.bucket = tt.bucket
			w.related = []string{"wal"}
			_, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(`
{apiVersion: v1, kind: Namespace, metadata: {name: default, annotations: {` + backup.AnnotationTo + `: "s3://bucket"}}}
---
{apiVersion: v1, kind: Secret, metadata: {name: volume-backup}, stringData: {AWS_ACCESS_KEY_ID: a, AWS_SECRET_ACCESS_KEY: b}}`)})
			if err != nil {
				t.Fatal(err)
			}
			out, err := w.server.RestoreClaims(t.Context(), &skeinv1.RestoreVolumeStart{Claim: "data", From: id, Group: true, Passphrase: tt.key})
			if (err != nil) != (len(tt.want) == 0) || hasNotice(out.GetFilled().GetNotices(), "inconsistent") != tt.warns {
				t.Errorf("RestoreClaims() = %v, %v; want an error only if a member is missing, and a warning only for a partial restore", out, err)
			}
			if diff := cmp.Diff(tt.want, w.claims()); diff != "" {
				t.Errorf("claims (-want +got):\n%s", diff)
			}
		})
	}
}

func lostNode(name string) *corev1.Node {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: core.ReasonNodeLost}}
	return node
}

func TestRestoreWithPodOnLostNode(t *testing.T) {
	w := newRestoreWorld(t)
	w.Put(lostNode("n2"))
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db-0", UID: "p"}}
	pod.OwnerReferences = []metav1.OwnerReference{{Kind: object.KindStatefulSet, Name: "db", Controller: new(true)}}
	pod.Spec.NodeName = "n2"
	for _, name := range []string{"data", "wal"} {
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}})
	}
	w.Put(pod)

	start := &skeinv1.RestoreVolumeStart{Claim: "data", Group: true, Replace: true, WaitMs: -1, NodeIsOff: new(false)}
	var apiErr *backend.Error
	if _, err := w.restoreFile(start, tables); !errors.As(err, &apiErr) || apiErr.Code != connect.CodeFailedPrecondition || len(w.content) > 0 {
		t.Fatalf("restore without NodeIsOff: got %v and volumes %v; want FailedPrecondition and no volumes", err, w.content)
	}
	start.NodeIsOff = nil // an older client
	out, err := w.restoreFile(start, tables)
	if _, exists := w.Consensus.Store().Get(object.KeyOf(pod)); err != nil || !exists || !hasNotice(out.GetFilled().GetNotices(), "skein node rm n2") {
		t.Errorf("restore from an older client = %v, %v; Pod exists: %t; want the Pod kept and a notice", out, err, exists)
	}
	start.NodeIsOff = new(true)
	out, err = w.restoreFile(start, tables)
	if _, exists := w.Consensus.Store().Get(object.KeyOf(pod)); err != nil || exists || len(out.GetPods()) != 1 {
		t.Errorf("restore with NodeIsOff = %v, %v; Pod exists: %t; want the Pod deleted", out, err, exists)
	}
}

func TestSaveGroup(t *testing.T) {
	for name, tt := range map[string]struct {
		group  bool
		others int
		notice string
	}{
		"group": {group: true, others: 1},
		"only":  {notice: "also use wal"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRestoreWorld(t)
			if _, err := w.restoreFile(&skeinv1.RestoreVolumeStart{Claim: "data", Group: true}, tables); err != nil {
				t.Fatal(err)
			}
			saved, err := w.server.WriteArchive(t.Context(), &skeinv1.SaveVolumeRequest{Claim: "data", Group: tt.group}, io.Discard)
			if err != nil || len(saved.GetOthers()) != tt.others || !hasNotice(saved.GetNotices(), tt.notice) || tt.notice == "" && len(saved.GetNotices()) > 0 {
				t.Errorf("WriteArchive() = %v, %v; want the other claim either saved or named in a notice", saved, err)
			}
		})
	}
}

func TestFullDiskPutsRetentionAtRisk(t *testing.T) {
	for name, percent := range map[string]int64{"half full": 50, "nearly full": 88, "full": 97} {
		t.Run(name, func(t *testing.T) {
			w := newRestoreWorld(t)
			w.diskPercent = percent
			var out *skeinv1.RestoreVolumeResponse
			for range 2 {
				var err error
				if out, err = w.restoreFile(&skeinv1.RestoreVolumeStart{Claim: "data", Group: true}, tables); err != nil {
					t.Fatal(err)
				}
			}
			atRisk := percent > 50
			if out.GetReplacedAtRisk() != atRisk {
				t.Errorf("restore = %v, want ReplacedAtRisk only on a nearly full disk", out)
			}
			deleted, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "pvc", Name: "data"}}, GraceSeconds: -1})
			if err != nil || hasNotice(deleted.GetWarnings(), "is kept until") == atRisk || hasNotice(deleted.GetWarnings(), "% full") != atRisk {
				t.Errorf("Delete(): got warnings %q, %v; want a retention warning only on a nearly full disk", deleted.GetWarnings(), err)
			}
			client := skeinv1connect.NewStorageServiceClient(w.Dial(w.Server.SocketHandler(), ""))
			removed, err := client.RemoveVolumes(t.Context(), &skeinv1.RemoveVolumesRequest{Claims: []string{"wal"}})
			if err != nil || removed.GetRemoved()[0].GetAtRisk() != atRisk {
				t.Errorf("RemoveVolumes() = %v, %v; want AtRisk only on a nearly full disk", removed, err)
			}
			list, err := client.ListVolumes(t.Context(), &skeinv1.ListVolumesRequest{})
			if err != nil || hasNotice(list.GetNotices(), "% full") != atRisk {
				t.Errorf("ListVolumes(): got notices %q, %v; want a retention notice only on a nearly full disk", list.GetNotices(), err)
			}
		})
	}
}

func TestRestoreEachClaimOfGroupInTurn(t *testing.T) {
	w := newRestoreWorld(t)
	if _, err := w.restoreFile(&skeinv1.RestoreVolumeStart{Claim: "data", Group: true}, tables); err != nil {
		t.Fatal(err)
	}
	pod := &corev1.Pod{Spec: corev1.PodSpec{NodeName: "n1"}}
	pod.Namespace = "default"
	pod.Name = "db"
	pod.UID = "db"
	for _, claim := range []string{"data", "wal"} {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: source})
	}
	w.Put(pod)
	out, err := w.restoreFile(&skeinv1.RestoreVolumeStart{Claim: "wal", Group: true}, "other tables")
	if err != nil || !hasNotice(out.GetFilled().GetNotices(), "left unchanged") || w.claims()["data"] != tables {
		t.Errorf("restoring the other claim = %v, %v; want a no-op with a notice", out, err)
	}
	if _, err := w.restoreFile(&skeinv1.RestoreVolumeStart{Claim: "data", Group: true}, "other tables"); err == nil {
		t.Error("the same claim was restored again while it is in use")
	}
}
