package node

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/logfiles"
)

// fakeLogFiles records the Pods whose output should be written.
type fakeLogFiles struct {
	mu   sync.Mutex
	pods []string
}

func (w *fakeLogFiles) Set(_ context.Context, sources []logfiles.Source) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pods = nil
	for _, s := range sources {
		w.pods = append(w.pods, s.Pod)
	}
	slices.Sort(w.pods)
	return nil
}

func (w *fakeLogFiles) Wait() {}

func (w *fakeLogFiles) logged() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.pods)
}

func TestLogFilesWrittenOnlyForCollector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		n := w.newNode()
		files := &fakeLogFiles{}
		n.cfg.LogFiles = files
		defer w.runNode(n)()
		mounts := func(host string) func(*corev1.Pod) {
			return func(p *corev1.Pod) {
				p.Spec.Volumes = []corev1.Volume{{Name: "h", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: host}}}}
			}
		}
		w.putObject(newPod("web"))
		w.putObject(newPod("exporter", mounts("/var/log/journal")))
		advance(2 * time.Minute)
		if got := files.logged(); got != nil {
			t.Errorf("without a collector: logged Pods = %v, want none", got)
		}
		w.putObject(newPod("collector", mounts("/var/log/")))
		advance(2 * time.Minute)
		if got := files.logged(); !slices.Equal(got, []string{"collector", "exporter", "web"}) {
			t.Errorf("logged Pods = %v, want all", got)
		}
		w.delete("collector", 0)
		advance(5 * time.Minute)
		if got := files.logged(); len(got) == 0 {
			t.Error("the files were removed before a new collector could read them")
		}
		advance(10 * time.Minute)
		if got := files.logged(); len(got) != 0 {
			t.Errorf("after the retention period: logged Pods = %v, want none", got)
		}
	})
}
