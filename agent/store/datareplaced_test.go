package store

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store/volumeops"
	"github.com/skein-dev/skein/consensus/state"
)

func TestRestoreRecordsReplacedData(t *testing.T) {
	t.Parallel()
	s := newStore()
	first := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	now := first
	s.configure(func(cfg *Config) { cfg.Now = func() time.Time { return now } })

	for _, step := range []struct {
		volume  string
		current bool
		want    time.Time
	}{
		{"pvc-1", true, time.Time{}},
		{"pvc-2", false, first.Add(time.Hour)},
		{"pvc-3", true, first.Add(time.Hour)},
		{"pvc-4", false, first.Add(3 * time.Hour)},
	} {
		volumes := []volumeops.RestoredVolume{{Claim: "data", ID: step.volume, Size: "1Gi"}}
		if _, err := s.Volumes().BindRestored(t.Context(), volumeops.Restore{Namespace: DefaultNamespace, Node: "n1", Volumes: volumes, CurrentData: step.current}); err != nil {
			t.Fatal(err)
		}

		row, _ := s.state().Get(state.Key{Kind: object.KindPersistentVolume, Name: step.volume})
		volume, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			t.Fatal(err)
		}
		got, err := object.VolumeStateOf(s.state(), volume)
		if err != nil || !got.DataReplaced.Equal(step.want) {
			t.Errorf("%s: DataReplaced = %v, %v; want %v", step.volume, got.DataReplaced, err, step.want)
		}
		now = now.Add(time.Hour)
	}
}
