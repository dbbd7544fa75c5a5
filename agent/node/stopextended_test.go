package node

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// savesForever keeps writing after its stop signal.
func savesForever(container.Spec) containertest.Process {
	return containertest.Process{Runs: containertest.Forever, TermTime: time.Hour, TermWrites: true}
}

// startSaver starts the Pod "a", and edits it afterwards, so that the node need not mount its volumes.
func (w *world) startSaver(edits ...func(*corev1.Pod)) {
	w.putObject(newPod("a"))
	advance(time.Second)

	pod := w.get("a")
	for _, edit := range edits {
		edit(pod)
	}
	w.putObject(pod)
}

func withHostData(p *corev1.Pod) {
	p.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}}}}
	p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
}

func asProjectService(p *corev1.Pod) {
	p.Labels = map[string]string{release.LabelProject: p.Namespace, release.LabelService: "queue"}
}

func TestStopIsExtendedForPodsWithData(t *testing.T) {
	type edits = []func(*corev1.Pod)
	readOnly := func(p *corev1.Pod) { p.Spec.Containers[0].VolumeMounts[0].ReadOnly = true }
	moved := func(p *corev1.Pod) {
		p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: core.PodExtendedStop, Status: corev1.ConditionTrue})
	}

	for name, tt := range map[string]struct {
		edits       edits
		grace       int64 // the Pod's own is 30
		killedAfter time.Duration
		event       string
	}{
		"service":                 {edits{withHostData, asProjectService}, 30, 90 * time.Second, "Killed"},
		"service without data":    {edits{asProjectService}, 30, 30 * time.Second, ""},
		"service that only reads": {edits{withHostData, readOnly, asProjectService}, 30, 30 * time.Second, ""},
		"explicit grace period":   {edits{withHostData, asProjectService}, 5, 5 * time.Second, "Killed"},
		"Kubernetes Pod":          {edits{withHostData}, 30, 30 * time.Second, "Killed"},
		"Pod that skein moves":    {edits{withHostData, moved}, 30, 90 * time.Second, core.ReasonStopTimedOut},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, savesForever)
				defer w.run()()
				w.startSaver(tt.edits...)

				w.delete("a", tt.grace)
				advance(tt.killedAfter - time.Second)
				if len(w.running("a")) != 1 {
					t.Fatal("the container was killed too early")
				}

				advance(2 * time.Second)
				if w.get("a") != nil {
					t.Fatal("the Pod has not stopped")
				}
				for _, reason := range []string{"Killed", core.ReasonStopTimedOut} {
					if got, want := w.hasEvent(reason), reason == tt.event; got != want {
						t.Errorf("the Event %s exists: %v, want %v", reason, got, want)
					}
				}
			})
		})
	}
}

func TestShorterGracePeriodEndsAnExtendedStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, savesForever)
		defer w.run()()
		w.startSaver(withHostData, asProjectService)

		w.delete("a", 30)
		advance(40 * time.Second)
		w.delete("a", 1)
		advance(2 * time.Second)
		if w.get("a") != nil {
			t.Error("the Pod has not stopped")
		}
	})
}
