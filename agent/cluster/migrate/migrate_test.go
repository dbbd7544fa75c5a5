package migrate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/compat"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const firstFormat = 4

func storeOf(t *testing.T, objects ...object.Object) *state.Store {
	t.Helper()
	txn := &logv1.Txn{}
	for _, obj := range objects {
		op, err := object.Put(obj, 0)
		if err != nil {
			t.Fatal(err)
		}
		txn.Ops = append(txn.Ops, op)
	}
	store := state.New()
	if err := store.Apply(1, txn); err != nil {
		t.Fatal(err)
	}
	return store
}

// migrated returns a store that had the objects at the first format, after all migrations. It checks
// that a second run changes nothing.
func migrated(t *testing.T, objects ...object.Object) *state.Store {
	t.Helper()
	store := storeOf(t, objects...)
	txns, err := Plan(store, firstFormat)
	if err != nil {
		t.Fatal(err)
	}
	for _, txn := range txns {
		if err := store.Apply(store.Index()+1, txn); err != nil {
			t.Fatal(err)
		}
	}

	if again, err := Plan(store, firstFormat); len(again) > 0 || err != nil {
		t.Errorf("a second Plan returns %v, %v; want nothing", again, err)
	}
	return store
}

// stored returns the current version of obj.
func stored[T object.Object](t *testing.T, store *state.Store, obj T) T {
	t.Helper()
	row, exists := store.Get(object.KeyOf(obj))
	if !exists {
		t.Fatalf("%s is missing", object.KeyOf(obj))
	}
	return objecttest.Decode(t, row).(T)
}

func volumeWith(name string, annotations map[string]string) *corev1.PersistentVolume {
	return &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "volume", Annotations: annotations}}
}

func TestListIsValid(t *testing.T) {
	last := uint32(0)
	for _, m := range migrations {
		if m.before < last || m.before > compat.Format {
			t.Errorf("%s: before is %d, want between %d and %d", m.name, m.before, last, compat.Format)
		}
		last = m.before

		convertsObjects := m.convert != nil && len(m.kinds) > 0
		if convertsObjects == (m.files != nil) {
			t.Errorf("%s must have either kinds and convert, or files", m.name)
		}
		for _, kind := range m.kinds {
			if object.KindsByName[kind] == nil {
				t.Errorf("%s: unknown kind %s", m.name, kind)
			}
		}
	}
}

func TestVolumeStateLeavesAnnotations(t *testing.T) {
	old := volumeWith("data", map[string]string{
		"skein.dev/volume-copies": `[{"node":"n2","at":"2026-01-01T00:00:00Z"}]`,
		"skein.dev/volume-move":   `{"to":"n2"}`,
		"skein.dev/volume-pods":   `[{"metadata":{"name":"db"}}]`,
		"skein.dev/volume-asides": `[{"node":"n3","name":"owner-1"}]`,
		"skein.dev/volume-backup": `{"id":"nightly"}`,
		"example.com/owner":       "anna",
	})
	converted := objecttest.VolumeState(old, storage.VolumeState{
		Replicas:    []storage.VolumeReplica{{Node: "n2", At: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}},
		Move:        &storage.VolumeMove{To: "n2"},
		Pods:        []*corev1.Pod{{ObjectMeta: metav1.ObjectMeta{Name: "db"}}},
		Quarantined: []storage.QuarantinedData{{Node: "n3", Name: "owner-1"}},
	})
	converted.Backup.ID = "nightly"
	newer := objecttest.VolumeState(old, storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n9"}}})
	ofEarlierVolume := objecttest.VolumeState(old, storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n9"}}})
	ofEarlierVolume.VolumeUID = "earlier"

	for name, tt := range map[string]struct {
		existing []object.Object
		want     *storage.VolumeState
	}{
		"no state":                   {nil, converted},
		"state of an earlier volume": {[]object.Object{ofEarlierVolume}, converted},
		"newer state":                {[]object.Object{newer}, newer},
	} {
		t.Run(name, func(t *testing.T) {
			store := migrated(t, append(tt.existing, old)...)

			if diff := cmp.Diff(map[string]string{"example.com/owner": "anna"}, stored(t, store, old).Annotations); diff != "" {
				t.Errorf("annotations (-want +got):\n%s", diff)
			}
			got := stored(t, store, converted)
			got.TypeMeta = metav1.TypeMeta{}
			got.ResourceVersion = ""
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("state (-want +got):\n%s", diff)
			}
		})
	}
}

// A node removes the replicas that an assignment lacks, but only if its list of volumes is not nil.
func TestVolumeAssignmentLeavesAnnotations(t *testing.T) {
	deleted := map[string]time.Time{"old": time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	for volumes, want := range map[string]map[string]storage.NodeVolume{
		`{"v":{"claim":"default/data","generation":2}}`: {"v": {Claim: "default/data", Generation: 2}},
		"{}": {},
		"":   nil,
	} {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "node", Annotations: map[string]string{
			"skein.dev/volumes-here":    volumes,
			"skein.dev/deleted-volumes": `{"old":"2026-01-01T00:00:00Z"}`,
		}}}
		store := migrated(t, node)

		got, err := object.VolumeAssignmentOf(store, "n1")
		if err != nil || !cmp.Equal(got.Volumes, want) || !cmp.Equal(got.Deleted, deleted) {
			t.Errorf("with %q: got %+v, %v; want the volumes %#v and %v", volumes, got, err, want, deleted)
		}
		if left := stored(t, store, node).Annotations; len(left) > 0 {
			t.Errorf("with %q: the Node still has %v", volumes, left)
		}
	}
}

func TestDefaultSizeIsMarkedOnlyInProjects(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*corev1.Namespace, *corev1.PersistentVolumeClaim)
		want   string
	}{
		"claim of a project": {func(*corev1.Namespace, *corev1.PersistentVolumeClaim) {}, "10Gi"},
		"no project":         {func(ns *corev1.Namespace, _ *corev1.PersistentVolumeClaim) { ns.Annotations = nil }, ""},
		"plain claim":        {func(_ *corev1.Namespace, c *corev1.PersistentVolumeClaim) { c.Labels = nil }, ""},
		"chart": {func(_ *corev1.Namespace, c *corev1.PersistentVolumeClaim) {
			c.Labels["app.kubernetes.io/managed-by"] = "Helm"
		}, ""},
		"explicit size": {func(_ *corev1.Namespace, c *corev1.PersistentVolumeClaim) {
			c.Annotations = map[string]string{storage.AnnotationDefaultSize: "none"}
		}, "none"},
	} {
		t.Run(name, func(t *testing.T) {
			ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "ns", Annotations: map[string]string{object.AnnotationProject: ""}}}
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
				Namespace: "shop", Name: "data", UID: "claim",
				Labels: map[string]string{"app.kubernetes.io/part-of": "shop", "app.kubernetes.io/component": "data"},
			}}
			tt.change(ns, claim)

			if got := stored(t, migrated(t, ns, claim), claim).Annotations[storage.AnnotationDefaultSize]; got != tt.want {
				t.Errorf("in a store: got %q, want %q", got, tt.want)
			}
			err := Objects([]object.Object{claim, ns})
			if got := claim.Annotations[storage.AnnotationDefaultSize]; got != tt.want || err != nil {
				t.Errorf("in a backup: got %q, %v; want %q", got, err, tt.want)
			}
		})
	}
}

func TestManagersOfManifestsAreMerged(t *testing.T) {
	entry := func(manager string, op metav1.ManagedFieldsOperationType, fields string) metav1.ManagedFieldsEntry {
		return metav1.ManagedFieldsEntry{
			Manager: manager, Operation: op, APIVersion: "v1", FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(`{"f:data":{` + fields + `}}`),
		}
	}
	helm := entry("helm", metav1.ManagedFieldsOperationApply, `"f:h":{}`)
	edit := entry("carl (skein edit)", metav1.ManagedFieldsOperationUpdate, `"f:e":{}`)
	old := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "c", UID: "c", ManagedFields: []metav1.ManagedFieldsEntry{
		helm,
		entry("anna (skein apply)", metav1.ManagedFieldsOperationApply, `"f:a":{}`),
		edit,
		entry("ben (skein apply)", metav1.ManagedFieldsOperationApply, `"f:b":{}`),
	}}}

	got := stored(t, migrated(t, old), old)

	want := []metav1.ManagedFieldsEntry{entry(object.ManagerApply, metav1.ManagedFieldsOperationApply, `"f:a":{},"f:b":{}`), helm, edit}
	if diff := cmp.Diff(fmt.Sprint(want), fmt.Sprint(got.ManagedFields)); diff != "" {
		t.Errorf("managedFields (-want +got):\n%s", diff)
	}
	if by := got.Annotations[object.AnnotationAppliedBy]; by != "ben (skein apply)" {
		t.Errorf("the object was last applied by %q, want ben", by)
	}
}

func TestDamagedObjectStopsThePlan(t *testing.T) {
	damaged := volumeWith("b", map[string]string{"skein.dev/volume-copies": `[{"node":`})
	store := storeOf(t, volumeWith("a", map[string]string{"skein.dev/volume-copies": "[]"}), damaged)

	txns, err := Plan(store, firstFormat)

	if e, ok := errors.AsType[*Error](err); !ok || e.Key != object.KeyOf(damaged) || txns != nil {
		t.Errorf("got %v, %v; want only an error that names the volume", txns, err)
	}
}

func TestCurrentFormatIsNotRead(t *testing.T) {
	store := storeOf(t, volumeWith("a", map[string]string{"skein.dev/volume-copies": "invalid"}))
	if txns, err := Plan(store, compat.Format); txns != nil || err != nil {
		t.Errorf("got %v, %v; want nothing", txns, err)
	}
}

func TestLargeStoreIsSplitIntoTransactions(t *testing.T) {
	var volumes []object.Object
	for i := range 100 {
		volumes = append(volumes, volumeWith(fmt.Sprint("v", i), map[string]string{
			"skein.dev/volume-copies": "[]", "example.com/text": strings.Repeat("x", txnBytes/10),
		}))
	}

	txns, err := Plan(storeOf(t, volumes...), firstFormat)
	if err != nil || len(txns) != 10 {
		t.Fatalf("got %d transactions and %v, want 10", len(txns), err)
	}
	if got := len(migrated(t, volumes...).List(object.KindVolumeState, "", "")); got != len(volumes) {
		t.Errorf("got %d states, want %d", got, len(volumes))
	}
}

func TestOnlyOldTemporaryFilesAreRemoved(t *testing.T) {
	root := t.TempDir()
	kept := []string{"identity/node.key", "records/.a.json.new", "records/a.json", "snapshots/notes.new", "snapshots/skein-1.snap"}
	removed := []string{"identity/node.key.new-123", "records/a.json.new", "snapshots/skein-2.snap.new"}
	for _, name := range slices.Concat(kept, removed) {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}

	if err := Files(Dirs{Data: root, Snapshots: filepath.Join(root, "snapshots")}, firstFormat); err != nil {
		t.Fatal(err)
	}

	got, err := fs.Glob(os.DirFS(root), "*/*")
	if diff := cmp.Diff(kept, got); diff != "" || err != nil {
		t.Errorf("files (-want +got), error %v:\n%s", err, diff)
	}
}
