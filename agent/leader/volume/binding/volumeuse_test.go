package binding_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/storage"
)

func TestVolumeLastUsed(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Advance(20 * time.Second)
		if at, unused := storage.VolumeLastUsed(w.VolumeOf("data")); unused {
			t.Errorf("volume in use has last-used time %s", at)
		}
		w.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"))
		stopped := time.Now()
		w.Advance(time.Hour)
		at, unused := storage.VolumeLastUsed(w.VolumeOf("data"))
		if late := at.Sub(stopped); !unused || late < -time.Second || late > time.Minute {
			t.Errorf("Pod stopped at %s; got last-used time %s and unused = %v, want about that time and true", stopped, at, unused)
		}
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Advance(20 * time.Second)
		if at, unused := storage.VolumeLastUsed(w.VolumeOf("data")); unused {
			t.Errorf("volume in use again has last-used time %s", at)
		}
	})
}

// Conversions, drains and cluster backups treat a new volume as empty.
func TestVolumeIsNotNewOnceItsPodRuns(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		for start := time.Now(); w.ReadyPods("db") == 0; w.Advance(10 * time.Millisecond) {
			if time.Since(start) > time.Minute {
				t.Fatal("the Pod did not start")
			}
		}
		w.Advance(100 * time.Millisecond)
		if storage.OwnershipOf(w.VolumeOf("data")).New {
			t.Error("the volume is still new")
		}
	})
}
