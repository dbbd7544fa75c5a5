package volumes

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A mirrorScene has three nodes and the claim "data", whose automatic volume is on n1.
type mirrorScene struct {
	*Server
	t      *testing.T
	rows   *state.Store
	volume *corev1.PersistentVolume
}

var sceneClaim = state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: "default", Name: "data"}

func newMirrorScene(t *testing.T) *mirrorScene {
	t.Helper()
	s := &mirrorScene{t: t, rows: state.New()}
	s.Server = New(&backend.Server{Cfg: backend.Config{Consensus: staticConsensus{store: s.rows}, Now: time.Now}})
	for _, name := range []string{"n1", "n2", "n3"} {
		s.putNode(name, corev1.ConditionTrue)
	}

	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data", UID: "c"}}
	s.volume = storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	storage.SetOwnership(s.volume, storage.Ownership{Generation: 1, Mirrored: true, Thin: true, DeviceSize: 8 << 30})
	storage.BindClaim(claim, s.volume)
	s.put(s.volume)
	s.put(claim)
	return s
}

func (s *mirrorScene) put(obj object.Object) {
	op, err := object.Put(obj, object.AnyVersion)
	if err == nil {
		err = s.rows.Apply(s.rows.Index()+1, &logv1.Txn{Ops: []*logv1.Op{op}})
	}
	if err != nil {
		s.t.Error(err)
	}
}

func (s *mirrorScene) putNode(name string, ready corev1.ConditionStatus) {
	conditions := []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}
	s.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "u"}, Status: corev1.NodeStatus{Conditions: conditions}})
}

// record stores the state of the volume. By default, its mirror on n2 is in sync.
func (s *mirrorScene) record(changes ...func(*storage.VolumeState)) {
	record := mirrorstate.New(0, 8<<30, mirrorstate.Member{Image: "a", Node: "n1"}, mirrorstate.Member{Image: "b", Node: "n2"})
	recorded := &storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: s.volume.Name, UID: "s"}, VolumeUID: s.volume.UID}
	recorded.Mirror = &storage.MirrorState{Record: record}
	for _, change := range changes {
		change(recorded)
	}
	s.put(recorded)
}

func outOfSync(s *storage.VolumeState) { s.Mirror.Members[1].InSync = false }

func (s *mirrorScene) copy() (results []*skeinv1.CopyVolumeResponse, err error) {
	err = s.copyToMirrors(s.t.Context(), s.volume, func(m *skeinv1.CopyVolumeResponse) error {
		results = append(results, m)
		return nil
	})
	return results, err
}

func TestCopyWaitsForMirror(t *testing.T) {
	for _, syncsAfter := range []time.Duration{time.Millisecond, 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			s := newMirrorScene(t)
			s.record(outOfSync)
			time.AfterFunc(syncsAfter, func() { s.record() })

			start := time.Now()
			got, err := s.copy()
			if err != nil || len(got) != 1 || got[0].GetNode() != "n2" || !got[0].GetMirror() || got[0].GetTimeMs() != start.UnixMilli() {
				t.Errorf("got %v, %v; want the mirror on n2 as of the start", got, err)
			}
			if took, want := time.Since(start), max(syncsAfter, writeBackDelay); took < want || took > want+time.Second {
				t.Errorf("took %s, want %s", took, want)
			}
		})
	}
}

func TestCopyFailsWithoutCurrentMirror(t *testing.T) {
	for want, change := range map[string]func(*mirrorScene){
		"the copy on node n2 is not in sync": func(s *mirrorScene) { s.record(outOfSync) },
		"node n2 is down":                    func(s *mirrorScene) { s.putNode("n2", corev1.ConditionUnknown) },
		"node n1 is down":                    func(s *mirrorScene) { s.putNode("n1", corev1.ConditionUnknown) },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newMirrorScene(t)
			s.record()
			change(s)
			if got, err := s.copy(); err != nil || len(got) != 1 || got[0].GetTimeMs() != 0 || got[0].GetProblem() != want {
				t.Errorf("got %v, %v; want the problem %q", got, err, want)
			}
		})
	}

	synctest.Test(t, func(t *testing.T) {
		s := newMirrorScene(t)
		s.record(func(recorded *storage.VolumeState) { recorded.Mirror.Members = recorded.Mirror.Members[:1] })
		if _, err := s.copy(); err == nil || !strings.Contains(err.Error(), "has no mirror") {
			t.Errorf("with one copy: got %v, want an error", err)
		}
	})
}

func TestCopyWaitsForRestoredMirror(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMirrorScene(t)
		s.record(func(recorded *storage.VolumeState) {
			recorded.AwaitsMirror = true
			recorded.Move = &storage.VolumeMove{To: "n1", Convert: storage.ToMirrored}
		})
		time.AfterFunc(time.Minute, func() { s.record() })

		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		start := time.Now()
		if err := s.awaitRestoredMirror(ctx, sceneClaim); err != nil || time.Since(start) < time.Minute {
			t.Errorf("got %v after %s, want success after the conversion", err, time.Since(start))
		}
	})
}

func TestCompletedFailover(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*mirrorScene)
		want   bool
	}{
		"old node is down":    {func(*mirrorScene) {}, true},
		"old node is back":    {func(s *mirrorScene) { s.putNode("n3", corev1.ConditionTrue) }, false},
		"new primary is down": {func(s *mirrorScene) { s.putNode("n1", corev1.ConditionUnknown) }, false},
		"no failover":         {func(s *mirrorScene) { s.record() }, false},
		"mirrored on request": {func(s *mirrorScene) {
			storage.SetOwnership(s.volume, storage.Ownership{Generation: 1, Mirrored: true})
			s.put(s.volume)
		}, false},
	} {
		s := newMirrorScene(t)
		s.putNode("n3", corev1.ConditionUnknown)
		s.record(func(recorded *storage.VolumeState) {
			recorded.Mirror.Failover = &storage.MirrorFailover{From: "n3", To: "n1"}
		})
		tt.change(s)
		if got := s.completedFailover(sceneClaim); (got != "") != tt.want {
			t.Errorf("%s: got %q, want a message: %t", name, got, tt.want)
		}
	}
}
