package main

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestCleanupProtectsVolumes(t *testing.T) {
	dir := t.TempDir()
	if err := checkVolumes(t.Context(), dir, filepath.Join(dir, "none")); err != nil {
		t.Errorf("checkVolumes without volumes = %v, want nil", err)
	}
	at := filepath.Join(dir, agent.VolumesDir, "pvc-1")
	if err := errors.Join(os.MkdirAll(at, 0o700), os.WriteFile(filepath.Join(at, "volume.json"), []byte("{}"), 0o600)); err != nil {
		t.Fatal(err)
	}
	err := checkVolumes(t.Context(), dir, filepath.Join(dir, "none"))
	if err == nil || !strings.Contains(err.Error(), "pvc-1") || exit(err) != 2 {
		t.Errorf("checkVolumes with a volume = %v, want a usage error that names pvc-1", err)
	}
	var usage *agent.UsageError
	if !errors.As(err, &usage) || !strings.Contains(usage.Hint, "start the agent") {
		t.Errorf("the hint does not suggest starting the agent: %v", err)
	}
}

func TestUnreplicatedData(t *testing.T) {
	copies := func(c ...*skeinv1.VolumeCopyInfo) []*skeinv1.VolumeCopyInfo { return c }
	for name, tt := range map[string]struct {
		v      *skeinv1.VolumeInfo
		copied bool
		want   string
	}{
		"in use":                        {v: &skeinv1.VolumeInfo{Node: "n1", Copies: copies(&skeinv1.VolumeCopyInfo{Node: "n2", At: 50})}, want: "newer than the replica on n2"},
		"replicated since its last use": {v: &skeinv1.VolumeInfo{Node: "n1", UnusedSince: 40, Copies: copies(&skeinv1.VolumeCopyInfo{Node: "n2", At: 50})}},
		"replicated to a lost node":     {v: &skeinv1.VolumeInfo{Node: "n1", UnusedSince: 40, Copies: copies(&skeinv1.VolumeCopyInfo{Node: "n2", At: 50, NodeStatus: "Lost"})}, want: "no replica on another node"},
		"never replicated":              {v: &skeinv1.VolumeInfo{Node: "n1", Copies: copies(&skeinv1.VolumeCopyInfo{Node: "n2"})}, want: "no replica on another node"},
		"owned by another node":         {v: &skeinv1.VolumeInfo{Node: "n2"}, copied: true},
		"last replica":                  {v: &skeinv1.VolumeInfo{Node: "n2", NodeStatus: "Lost", Copies: copies(&skeinv1.VolumeCopyInfo{Node: "n1", At: 50})}, copied: true, want: "its node n2 is lost"},
		"one of two replicas":           {v: &skeinv1.VolumeInfo{Node: "n2", NodeStatus: "Lost", Copies: copies(&skeinv1.VolumeCopyInfo{Node: "n1", At: 50}, &skeinv1.VolumeCopyInfo{Node: "n3", At: 40})}, copied: true},
	} {
		tt.v.Volume = "pvc-1"
		tt.v.Namespace = "default"
		tt.v.Claim = "data"
		own := []string{"pvc-1"}
		copied := map[string]bool{}
		if tt.copied {
			own = nil
			copied["pvc-1"] = true
		}
		got := strings.Join(unreplicatedData("n1", []*skeinv1.VolumeInfo{tt.v}, own, copied), ", ")
		if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%s: unreplicated data = %q, want %q", name, got, tt.want)
		}
	}
	if got := unreplicatedData("n1", nil, []string{"pvc-1"}, map[string]bool{}); len(got) != 1 {
		t.Errorf("unknown volume: got %v, want one entry", got)
	}
}

// writeStoredState writes a Raft log for node n1, in which n1 owns an unused volume with a current
// replica on n2.
func writeStoredState(t *testing.T, dir string, at time.Time, change func(*corev1.PersistentVolume, *storage.VolumeState)) {
	t.Helper()
	v := storage.ProvisionedVolume{Claim: &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "1"}}, Node: "n1", UID: "2"}.Object()
	v.Name = "pvc-1"
	v.Annotations = map[string]string{storage.AnnotationVolumeUnused: at.Add(-time.Hour).UTC().Format(time.RFC3339)}
	s := objecttest.VolumeState(v, storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n2", At: at}}})
	change(v, s)

	var err error
	txn := &logv1.Txn{}
	ready := corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}
	for _, obj := range []object.Object{
		v, s, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "3"}, Status: ready}, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "4"}, Status: ready},
	} {
		op, opErr := object.Put(obj, 0)
		txn.Ops = append(txn.Ops, op)
		err = errors.Join(err, opErr)
	}
	stores, opErr := consensus.OpenStores(filepath.Join(dir, bootstrap.RaftDir), slog.New(slog.DiscardHandler))
	if err = errors.Join(err, opErr); err != nil {
		t.Fatal(err)
	}
	index, err := consensus.Reform(&consensus.Copy{Store: state.New()}, stores, "n1", "1", txn)
	if err = errors.Join(err, stores.Log.StoreLog(&raft.Log{Index: index + 1, Term: 1, Type: raft.LogNoop, AppendedAt: at}), stores.Close()); err != nil {
		t.Fatal(err)
	}
}

func TestCheckStoredState(t *testing.T) {
	now := time.Now()
	same := func(*corev1.PersistentVolume, *storage.VolumeState) {}
	for name, tt := range map[string]struct {
		age    time.Duration
		change func(*corev1.PersistentVolume, *storage.VolumeState)
		want   string
	}{
		"replicated since its last use": {age: time.Minute, change: same},
		"old state":                     {age: 3 * 24 * time.Hour, change: same, want: "but that was 3d ago"},
		"state from the future":         {age: -time.Hour, change: same, want: "was replicated at the agent's last contact"},
		"in use": {age: time.Minute, change: func(v *corev1.PersistentVolume, _ *storage.VolumeState) {
			delete(v.Annotations, storage.AnnotationVolumeUnused)
		}, want: "default/data (newer than the replica on n2"},
		"never replicated": {age: time.Minute, change: func(_ *corev1.PersistentVolume, s *storage.VolumeState) { s.Replicas = nil }, want: "no replica on another node"},
		"moved":            {age: time.Minute, change: func(v *corev1.PersistentVolume, _ *storage.VolumeState) { storage.SetVolumeNode(v, "n2") }},
		"moved to a removed node": {age: time.Minute, change: func(v *corev1.PersistentVolume, s *storage.VolumeState) {
			storage.SetVolumeNode(v, "n3")
			s.Replicas = nil
		}, want: "its node n3 is removed"},
	} {
		dir := t.TempDir()
		writeStoredState(t, dir, now.Add(-tt.age), tt.change)
		err := checkStoredState("n1", dir, []string{"pvc-1"}, map[string]bool{}, now)
		if (err == nil) != (tt.want == "") || err != nil && (!strings.Contains(err.Error(), tt.want) || exit(err) != 2) {
			t.Errorf("%s: checkStoredState = %v, want %q", name, err, tt.want)
		}
	}
}
