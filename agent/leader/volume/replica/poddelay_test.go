package replica

import (
	"log/slog"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/storage"
)

func TestDelayAfterPods(t *testing.T) {
	for name, tt := range map[string]struct {
		cost   time.Duration
		change func(*model.Volume, *cache.Node)
		want   time.Duration
	}{
		"few volumes":  {time.Millisecond, func(*model.Volume, *cache.Node) {}, 10 * time.Millisecond},
		"many volumes": {time.Second, func(*model.Volume, *cache.Node) {}, time.Second},
		"a move":       {time.Second, func(v *model.Volume, _ *cache.Node) { v.Move = &storage.VolumeMove{} }, 0},
		"a lost owner": {time.Second, func(_ *model.Volume, n *cache.Node) { n.Ready = corev1.ConditionUnknown }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			volume := &model.Volume{PV: &corev1.PersistentVolume{}, State: &storage.VolumeState{}}
			owner := &cache.Node{Ready: corev1.ConditionTrue}
			tt.change(volume, owner)

			volumes := &view.View{Cache: cache.New(slog.New(slog.DiscardHandler), time.Now), Volumes: []*model.Volume{volume}}
			volumes.Cache.Nodes[volume.Owner()] = owner
			if got := delayAfterPods(volumes, tt.cost); got != tt.want {
				t.Errorf("delay = %v, want %v", got, tt.want)
			}
		})
	}
}
