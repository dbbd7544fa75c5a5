package replica_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/failover"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// wantSurvival checks the summary and the start of the fix for some objects.
func wantSurvival(w *leadertest.World, summary, fix string, objects ...state.Key) {
	w.T.Helper()
	got := w.CheckSurvival(failover.SurvivalRequest{Objects: objects})
	if got.GetSummary() != summary || !strings.HasPrefix(got.GetFix(), fix) {
		w.T.Errorf("got %v, want %q and a fix that starts with %q", got, summary, fix)
	}
}

func TestSurvivalOfVolumes(t *testing.T) {
	t.Parallel()
	const down = "deployment/db would not survive the loss of a node: "
	db := state.Key{Kind: object.KindDeployment, Namespace: "default", Name: "db"}
	data := leadertest.ClaimKey("data")

	for name, test := range map[string]func(*mirrorNodes){
		"mirror in sync": func(m *mirrorNodes) {
			m.putMirroredClaim("data", nil)
			m.deploy("data")
			wantSurvival(m.World, "", "", db, data)
		},
		"mirror catching up": func(m *mirrorNodes) {
			m.putMirroredClaim("data", nil)
			primary, mirror := m.deploy("data")
			m.behind[mirror] = true
			m.run(time.Second)
			if m.Predict(primary).GetProblems() == 0 {
				m.T.Fatal("the mirror is in sync")
			}
			wantSurvival(m.World, "", "", db, data)
		},
		"failed mirror": func(m *mirrorNodes) {
			m.putMirroredClaim("data", nil)
			_, mirror := m.deploy("data")
			m.copyOn(mirror, "data").Failed = true
			m.run(time.Second)
			wantSurvival(m.World, down+"claim data has no mirror that is in sync", "skein explain pvc/data -n default", db, data)
		},
		"no mirror requested": func(m *mirrorNodes) {
			m.putMirroredClaim("data", map[string]string{storage.AnnotationCopies: "0"})
			m.deploy("data")
			wantSurvival(m.World, down+"claim data has no copy on another node", "remove the claim's annotation skein.dev/copies", db, data)
		},
		"new directories beside a mirror": func(m *mirrorNodes) {
			m.putMirroredClaim("data", nil)
			m.PutClaim("cache", corev1.ReadWriteOnce)
			m.PutClaim("uploads", corev1.ReadWriteOnce)
			m.deploy("data", "cache", "uploads")

			const fix = `run "skein volume mirror cache -n default"`
			cache := leadertest.ClaimKey("cache")
			wantSurvival(m.World, down+"claims cache and uploads are not mirrored", fix+", and the same", db, data, cache)
			wantSurvival(m.World, "persistentvolumeclaim/cache would not survive the loss of a node: claim cache is not mirrored", fix, cache)
			wantSurvival(m.World, "persistentvolumeclaim/data would not survive the loss of a node: claim data is used together with a claim that is not mirrored",
				"skein explain pvc/data", data)
		},
		"claim that requests a directory": func(m *mirrorNodes) {
			m.putMirroredClaim("data", nil)
			c := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "cache", Namespace: "default", UID: "claim-cache"}}
			c.Annotations = map[string]string{storage.AnnotationMirrored: "false"}
			c.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
			c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
			c.Status.Phase = corev1.ClaimPending
			m.Put(c)
			m.deploy("data", "cache")

			const fix = `run "skein volume mirror cache -n default"; also remove "mirrored: false" (the annotation skein.dev/mirrored) from cache in the file`
			wantSurvival(m.World, down+"claim cache is not mirrored", fix, db)
		},
		"claim without a volume": func(m *mirrorNodes) {
			m.PutClaim("data", corev1.ReadWriteOnce)
			m.run(time.Second)
			wantSurvival(m.World, "", "", data)
		},
	} {
		t.Run(name, func(t *testing.T) { withMirrors(t, 3, test) })
	}

	t.Run("directory that fails over automatically", func(t *testing.T) {
		withDisks(t, leadertest.ThreeNodes, func(d *disks) {
			d.deployDatabase("copy-after=1m")
			wantSurvival(d.World, "", "", db, data)
		})
	})
}
