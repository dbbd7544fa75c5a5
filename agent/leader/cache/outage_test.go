package cache

import (
	"log/slog"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

func TestVolumeOutages(t *testing.T) {
	t.Parallel()
	meta := metav1.ObjectMeta{Name: "db", UID: "volume"}
	volumeOn := func(node string) object.Object {
		pv := &corev1.PersistentVolume{ObjectMeta: meta}
		storage.SetVolumeNode(pv, node)
		return pv
	}
	move := func(stopping bool) object.Object {
		return &storage.VolumeState{ObjectMeta: meta, VolumeUID: meta.UID, Move: &storage.VolumeMove{To: "n2", Stopping: stopping}}
	}

	for name, tt := range map[string]struct {
		change object.Object
		want   bool
	}{
		"same node":           {volumeOn("n1"), false},
		"failover":            {volumeOn("n2"), true},
		"move copies data":    {move(false), false},
		"move stops the Pods": {move(true), true},
	} {
		c := New(slog.New(slog.DiscardHandler), time.Now)
		for _, obj := range []object.Object{volumeOn("n1"), tt.change} {
			c.apply(state.Batch{Puts: []*state.Row{objecttest.Row(t, obj, 1)}})
		}
		if got := !c.LastOutage.IsZero(); got != tt.want {
			t.Errorf("%s: outage = %t, want %t", name, got, tt.want)
		}
	}
}
