package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// having has a Pod use a volume by a claim of that name.
func having(id string, annotations map[string]string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		mounting(corev1.Volume{Name: "data", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"},
		}})(p)
		p.Annotations = annotations
		if err := core.SetPodVolumes(p, map[string]core.PodVolume{"data": {ID: id, New: true}}); err != nil {
			panic(err)
		}
	}
}

func TestOnlyThePodsOfAVolumeAreFrozen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		w.putObject(newPod("a", having("v1", nil)))
		w.putObject(newPod("b", having("v2", nil)))
		time.Sleep(time.Second)
		frozen := ""
		if err := w.node.FreezeVolumes(t.Context(), []string{"v1"}, time.Second, func(context.Context) error {
			frozen = fmt.Sprint(w.driver.Frozen("uid-a"), w.driver.Frozen("uid-b"))
			return nil
		}); err != nil || frozen != "true false" {
			t.Errorf("frozen are %s, %v", frozen, err)
		}
		if err := w.node.FreezeVolumes(t.Context(), []string{"v3"}, time.Second, func(context.Context) error {
			w.putObject(newPod("c", having("v3", nil)))
			time.Sleep(time.Second)
			return nil
		}); !errors.Is(err, ErrVolumeTaken) {
			t.Errorf("a Pod begins meanwhile: %v", err)
		}
		for id, want := range map[string]bool{"v1": true, "v3": true, "v4": false} {
			if used, err := w.node.VolumeUsed(t.Context(), id); err != nil || used != want {
				t.Errorf("%s is used: %v, %v", id, used, err)
			}
		}
	})
}

func TestTheCommandBeforeACopyRunsInThePod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ran []string
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Exec: func(_ context.Context, spec container.ExecSpec) (int, error) {
				ran = append(ran, strings.Join(spec.Args, " "))
				_, _ = fmt.Fprintln(spec.Stderr, strings.Repeat("x", 2*maxTail)+"\npassword refused\n")
				return len(ran) - 1, nil
			}}
		})
		defer w.run()()
		w.putObject(newPod("a", having("v1", map[string]string{storage.AnnotationBeforeCopy: "dump"})))
		time.Sleep(time.Second)
		if did, err := w.node.VolumeHook(t.Context(), []string{"v1"}, storage.AnnotationBeforeCopy); !did || err != nil || len(ran) != 1 || ran[0] != "/bin/sh -c dump" {
			t.Errorf("%q ran, %v, %v", ran, did, err)
		}
		if _, err := w.node.VolumeHook(t.Context(), []string{"v1"}, storage.AnnotationBeforeCopy); err == nil || !strings.HasSuffix(err.Error(), "ended with 1: password refused") {
			t.Errorf("the second fails with %v", err)
		}
		if did, err := w.node.VolumeHook(t.Context(), []string{"v1"}, storage.AnnotationAfterCopy); did || err != nil {
			t.Errorf("there is none after: %v, %v", did, err)
		}
	})
}

func TestProbesForgiveAFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var still atomic.Bool
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Exec: func(ctx context.Context, _ container.ExecSpec) (int, error) {
				if still.Load() {
					<-ctx.Done()
				}
				return 0, ctx.Err()
			}}
		})
		defer w.run()()
		w.putObject(newPod("a", having("v1", nil), func(p *corev1.Pod) {
			probe := &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"ok"}}}, PeriodSeconds: 1, TimeoutSeconds: 1, FailureThreshold: 1, SuccessThreshold: 1}
			p.Spec.Containers[0].ReadinessProbe, p.Spec.Containers[0].LivenessProbe = probe, probe.DeepCopy()
		}))
		time.Sleep(5 * time.Second)
		before := w.running("a")
		_ = w.node.FreezeVolumes(t.Context(), []string{"v1"}, 10*time.Second, func(context.Context) error {
			still.Store(true)
			time.Sleep(5 * time.Second)
			still.Store(false)
			return nil
		})
		time.Sleep(5 * time.Second)
		if now := w.running("a"); len(now) != 1 || len(before) != 1 || now[0].ID != before[0].ID || !core.PodReady(w.get("a")) {
			t.Errorf("before %v, after %v, ready %v", before, now, core.PodReady(w.get("a")))
		}
		still.Store(true)
		time.Sleep(5 * time.Second)
		if core.PodReady(w.get("a")) {
			t.Error("a Pod that hangs by itself stays ready")
		}
	})
}

func TestAPodThatIsDeletedWhileItStartsHasItsVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{StartTime: 5 * time.Second, Runs: containertest.Forever}
		})
		defer w.run()()
		w.putObject(newPod("a", having("v1", nil)))
		time.Sleep(2 * time.Second)
		pod := w.get("a")
		w.commit(object.Delete(object.KeyOf(pod), object.Version(pod)))
		time.Sleep(time.Second)
		if used, err := w.node.VolumeUsed(t.Context(), "v1"); err != nil || !used {
			t.Errorf("its container is about to run: %v, %v", used, err)
		}
		time.Sleep(time.Minute)
		if used, err := w.node.VolumeUsed(t.Context(), "v1"); err != nil || used {
			t.Errorf("nothing of it is left: %v, %v", used, err)
		}
	})
}

// A move waits for it.
func TestAVolumeIsFreeOnceItsContainersAreGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		w.putObject(newPod("a", having("v1", nil)))
		time.Sleep(time.Second)
		w.setDeaf(true) // the cluster does not forget the Pod
		w.delete("a", 5)
		select {
		case <-w.node.VolumesFreed():
		case <-time.After(time.Minute):
			t.Error("nothing tells that its containers are gone")
		}
		if used, err := w.node.VolumeUsed(t.Context(), "v1"); err != nil || used || w.get("a") == nil {
			t.Errorf("its containers are gone, and the volume is used: %v, %v", used, err)
		}
		w.setDeaf(false)
		time.Sleep(time.Minute)
	})
}

// A command that fails says why on the other stream than the one that is read first.
func TestWhatACommandSaysOnEitherStreamIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out tail
		stdout, program := io.Pipe()
		copied := make(chan struct{})
		go func() {
			defer close(copied)
			_, _ = io.Copy(&out, stdout)
		}()
		synctest.Wait() // it waits for the command's output
		_, _ = io.WriteString(&out, "flushing\nno such table\n")
		_ = program.Close()
		<-copied
		if got := out.last(); got != "no such table" {
			t.Errorf("the last line is %q", got)
		}
	})
}
