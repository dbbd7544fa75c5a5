package binding_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A recreated claim gets its retained volume back. The variants of this file's tests that simulate
// weeks have the build tag "long".

func TestRecreatedClaimGetsRetainedVolume(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		node := w.VolumeNode("data")
		key := object.KeyOf(w.VolumeOf("data"))

		w.Delete(leadertest.ClaimKey("data"))
		w.Advance(10 * time.Minute)
		v := leadertest.Decode[corev1.PersistentVolume](w, leadertest.MustGet(w, key))
		if _, kept := storage.KeptUntil(v); !kept || v.Status.Phase != corev1.VolumeReleased {
			t.Errorf("without its claim the volume is %s with annotations %v, want it released and kept", v.Status.Phase, v.Annotations)
		}

		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Settle()
		v = w.VolumeOf("data")
		if _, kept := storage.KeptUntil(v); kept || v.Name != key.Name || w.VolumeNode("data") != node {
			t.Errorf("the new claim has volume %s on %s with annotations %v, want %s on %s", v.Name, w.VolumeNode("data"), v.Annotations, key.Name, node)
		}
		if events := w.Events("data"); events["DataIsBack"] != 1 {
			t.Errorf("events are %v, want one DataIsBack", events)
		}
	})
}

func TestScaleUpReportsDataAge(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Advance(20 * time.Second)
		w.PutStatefulSet("db", 1, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Advance(time.Minute)
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) {
			cfg.Now = func() time.Time { return time.Now().Add(7*24*time.Hour + time.Hour) }
		})
		w.StartLeader()
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Advance(10 * time.Second)
		for _, row := range w.Store.List(object.KindEvent, "", "") {
			if e := leadertest.Decode[corev1.Event](w, row); e.Reason == "OldData" && strings.HasSuffix(e.Message, "last used 7 days ago") {
				return
			}
		}
		t.Errorf("no Event reports the age of the data: %v", w.Events("db"))
	})
}
