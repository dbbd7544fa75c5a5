package store

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

const (
	mirroredClaim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}\n"
	mirroredSet   = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}, " +
		"volumeClaimTemplates: [{metadata: {name: data}, spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}\n"
	ownClass     = "---\n{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: mirrored}, provisioner: skein.dev/local}\n"
	defaultClass = "---\n{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: safe, annotations: {storageclass.kubernetes.io/is-default-class: 'true'}}, provisioner: skein.dev/mirrored}\n"
)

// storeWithDisks returns a store with one node for each disk size.
func storeWithDisks(t *testing.T, sizes ...string) *Store {
	s := newStore()
	for i, size := range sizes {
		node := &corev1.Node{}
		node.Name = fmt.Sprint("n", i+1)
		node.UID = "uid"
		node.Status.Capacity = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse(size)}
		put(t, s, node, 0)
	}
	return s
}

// applyText returns the error or the warnings of an apply.
func applyText(t *testing.T, s *Store, text string) string {
	done, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
	if err != nil {
		return "error: " + err.Error()
	}
	var warnings []string
	for _, r := range done.Results {
		warnings = append(warnings, r.Warnings...)
	}
	return strings.Join(warnings, "\n")
}

func TestMirroredAdmission(t *testing.T) {
	t.Parallel()
	sized := func(text, size string) string { return strings.Replace(text, "1Gi", size, 1) }
	for name, tt := range map[string]struct {
		text, want string
		alone      bool
		rejected   bool
	}{
		"claim":                  {text: mirroredClaim},
		"smallest claim":         {text: sized(mirroredClaim, "16Mi")},
		"class":                  {text: defaultClass},
		"own class":              {text: sized(mirroredClaim, "1Mi") + ownClass},
		"too small":              {text: sized(mirroredClaim, "15Mi"), rejected: true, want: "too small"},
		"too small, by default":  {text: sized(dataClaim, "1Mi") + defaultClass, rejected: true, want: "too small"},
		"too small, in template": {text: sized(mirroredSet, "1Mi"), rejected: true, want: "too small"},
		"too large":              {text: sized(mirroredClaim, "17Ti"), rejected: true, want: "cannot be larger"},
		"ReadWriteMany":          {text: strings.Replace(mirroredClaim, "Once", "Many", 1), want: "mounted on one node at a time"},
		"one node":               {text: mirroredClaim, alone: true, want: "only one copy"},
	} {
		s := storeWithDisks(t, "9Gi", "9Gi", "9Gi")
		if tt.alone {
			s = storeWithDisks(t, "9Gi")
		}
		got := applyText(t, s, tt.text)
		if !strings.Contains(got, tt.want) || tt.want == "" && got != "" || strings.HasPrefix(got, "error: ") != tt.rejected {
			t.Errorf("%s: got %q, want %q and rejected = %t", name, got, tt.want, tt.rejected)
		}
	}
}

// putMirroredData stores the volume of mirroredClaim on n1, and returns it with its claim.
func putMirroredData(t *testing.T, s *Store, change func(*corev1.PersistentVolume)) (*corev1.PersistentVolume, *corev1.PersistentVolumeClaim) {
	claim := manifests(t, mirroredClaim)[0].Object.(*corev1.PersistentVolumeClaim)
	claim.Namespace = DefaultNamespace
	claim.UID = "c"
	object.Default(claim)
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	change(v)
	storage.BindClaim(claim, v)
	put(t, s, v, 0)
	return v, claim
}

func TestMirroredVolumeGrowsOnAllNodes(t *testing.T) {
	t.Parallel()
	s := storeWithDisks(t, "9Gi", "3Gi", "9Gi")
	v, claim := putMirroredData(t, s, func(v *corev1.PersistentVolume) {
		storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: true})
	})
	put(t, s, claim, 0)
	record := mirrorstate.New(0, 1<<30, mirrorstate.Member{Image: "a", Node: "n1"}, mirrorstate.Member{Image: "b", Node: "n2"})
	recorded := &storage.VolumeState{VolumeUID: v.UID, Mirror: &storage.MirrorState{Record: record}}
	recorded.Name = v.Name
	recorded.UID = "s"
	put(t, s, recorded, 0)
	for _, tt := range [][2]string{{"4Gi", "on n2, whose disk size"}, {"500Mi", "is less than 1Gi"}, {"2Gi", ""}} {
		if got := applyText(t, s, strings.Replace(mirroredClaim, "1Gi", tt[0], 1)); !strings.Contains(got, tt[1]) || tt[1] == "" && got != "" {
			t.Errorf("resize to %s: got %q, want %q", tt[0], got, tt[1])
		}
	}
}

func TestMirroredClaimWithRetainedDirectory(t *testing.T) {
	t.Parallel()
	s := storeWithDisks(t, "9Gi", "9Gi", "9Gi")
	putMirroredData(t, s, func(v *corev1.PersistentVolume) { storage.ReleaseVolume(v, time.Now().Add(time.Hour)) })
	if got := applyText(t, s, mirroredClaim); !strings.Contains(got, `"skein volume mirror data"`) {
		t.Errorf("got %q, want a warning that the data is not mirrored", got)
	}
}

func TestBuiltinStorageClass(t *testing.T) {
	t.Parallel()
	s := newStore()
	kind, _ := object.KindNamed(object.KindStorageClass)
	for _, want := range []string{storage.MirroredProvisioner, storage.Provisioner} {
		rows, _ := s.List(kind, "", "", func(row *state.Row) *state.Row { return row })
		if len(rows) != 1 {
			t.Fatalf("got %d classes, want 1", len(rows))
		}
		if class, err := object.Decode[storagev1.StorageClass](rows[0]); err != nil || class.Provisioner != want {
			t.Errorf("got %+v, %v; want provisioner %s", class, err, want)
		}
		if _, err := s.Read(kind, "", storage.ClassMirrored, storage.ClassMirrored); err != nil {
			t.Error(err)
		}
		applyText(t, s, ownClass)
	}
}
