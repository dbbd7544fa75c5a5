package connect_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// putMirroredData binds the claim "data" to a volume with its primary on n2 and a mirror on n3.
func putMirroredData(w *apitest.World, inSync bool) *corev1.PersistentVolume {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: true})
	storage.BindClaim(claim, v)
	s := &storage.MirrorState{Record: mirrorstate.Record{Revision: 1, Epoch: 1, Primary: "a", Formatted: true, Members: []mirrorstate.Member{
		{Image: "a", Node: "n2", InSync: true}, {Image: "b", Node: "n3", InSync: inSync},
	}}}
	if !inSync {
		s.StaleSince = map[string]time.Time{"n3": time.Now().Add(-time.Hour)}
	}
	w.Put(v)
	w.Put(claim)
	w.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: v.Name, UID: "s"}, VolumeUID: v.UID, Mirror: s})
	return v
}

func TestRemoveNodeConsidersMirrors(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		remove, lost    string
		inSync, refused bool
	}{
		"primary":                             {remove: "n2", inSync: true},
		"lost primary":                        {remove: "n2", lost: "n2", inSync: true},
		"mirror":                              {remove: "n3", inSync: true},
		"stale mirror":                        {remove: "n3"},
		"primary with a stale mirror":         {remove: "n2", refused: true},
		"lost primary with a stale mirror":    {remove: "n2", lost: "n2", refused: true},
		"primary with a lost mirror":          {remove: "n2", lost: "n3", inSync: true, refused: true},
		"mirror of a lost primary":            {remove: "n3", lost: "n2", inSync: true, refused: true},
		"only stale mirror of a lost primary": {remove: "n3", lost: "n2", refused: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			putNode(w, "n2", corev1.ConditionTrue, "")
			putNode(w, "n3", corev1.ConditionTrue, "")
			if tt.lost != "" {
				putNode(w, tt.lost, corev1.ConditionUnknown, object.ReasonNodeLost)
			}
			v := putMirroredData(w, tt.inSync)
			_, err := w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: tt.remove, Force: true})
			if (err != nil) != tt.refused || err != nil && !strings.Contains(err.Error(), "only copy of the data") {
				t.Errorf("RemoveNode = %v, want a refusal: %t", err, tt.refused)
			}
			if got := w.Consensus.Store().List(object.KindPersistentVolume, "", ""); len(got) != 1 {
				t.Errorf("the volume %s was deleted", v.Name)
			}
		})
	}
}

func TestDrainWaitsForPodWithMirrorInSync(t *testing.T) {
	t.Parallel()
	for inSync, want := range map[bool]int32{true: backend.ExitPending, false: backend.ExitUnsafe} {
		t.Run(fmt.Sprint("in sync ", inSync), func(t *testing.T) {
			w := apitest.New(t)
			putMirroredData(w, inSync)
			putWebPod(w, "web-1", using("data"))
			last, output, err := runDrain(w, &skeinv1.DrainRequest{Node: "n2", TimeoutMs: 500}, nil)
			if err != nil || last.GetExitCode() != want || strings.Contains(output, "cannot move") == inSync {
				t.Errorf("Drain() = %v, %v with output\n%swant the exit code %d", last, err, output, want)
			}
		})
	}
}
