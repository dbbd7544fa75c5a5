package node

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/disk"
)

func withBoundVolume(p *corev1.Pod) {
	p.Spec.Containers[0].Image = "db:1"
	_ = core.SetPodVolumes(p, core.PodVolumes{"data": {ID: "v1"}})
}

func TestOnlyFirstStartWithVolumeIsUrgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: time.Second, Code: 1} })
		var mu sync.Mutex
		var got []disk.Urgency
		defer w.runNode(w.newNode(func(cfg *Config) {
			cfg.MakeRoom = func(u disk.Urgency) error {
				mu.Lock()
				defer mu.Unlock()
				got = append(got, u)
				return nil
			}
		}))()
		w.putObject(newPod("web"))
		w.putObject(newPod("db", withBoundVolume))
		advance(1500 * time.Millisecond)
		mu.Lock()
		defer mu.Unlock()
		if want := []disk.Urgency{disk.Urgent, disk.Urgent, disk.Routine}; !slices.Equal(got, want) {
			t.Errorf("got the requests %v, want %v for the sandbox, the start and the restart", got, want)
		}
	})
}

func TestFullDiskKeepsImageOfStoppedDatabase(t *testing.T) {
	for _, pressure := range []string{"", "full"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, containertest.RunForever)
			n := w.newNode(func(cfg *Config) {
				cfg.Pressure = func() map[string]string { return map[string]string{string(corev1.NodeDiskPressure): pressure} }
			})
			defer w.runNode(n)()
			w.putObject(&storage.VolumeAssignment{ObjectMeta: metav1.ObjectMeta{Name: n.cfg.Name, UID: "a"}, Volumes: map[string]storage.NodeVolume{"v1": {}}})
			w.putObject(newPod("db", withBoundVolume))
			advance(time.Minute)
			w.delete("db", 0)
			advance(time.Minute)
			if kept, err := n.imagesToKeep(t.Context()); err != nil || kept["db:1"] != (pressure != "") {
				t.Errorf("with the pressure %q: imagesToKeep() = %v, %v", pressure, kept, err)
			}
		})
	}
}
