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

// withClaim makes a Pod use the volume id through a claim named "data".
func withClaim(id string, annotations map[string]string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		withVolumes(corev1.Volume{Name: "data", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"},
		}})(p)
		p.Annotations = annotations
		if err := core.SetPodVolumes(p, map[string]core.PodVolume{"data": {ID: id, New: true}}); err != nil {
			panic(err)
		}
	}
}

func TestFreezeVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		w.putObject(newPod("a", withClaim("v1", nil)))
		w.putObject(newPod("b", withClaim("v2", nil)))
		time.Sleep(time.Second)
		frozen := ""
		if err := w.node.FreezeVolumes(t.Context(), []string{"v1"}, time.Second, func(context.Context) error {
			frozen = fmt.Sprint(w.driver.Frozen("uid-a"), w.driver.Frozen("uid-b"))
			return nil
		}); err != nil || frozen != "true false" {
			t.Errorf("frozen = %s, err %v; want true false", frozen, err)
		}
		if err := w.node.FreezeVolumes(t.Context(), []string{"v3"}, time.Second, func(context.Context) error {
			w.putObject(newPod("c", withClaim("v3", nil)))
			time.Sleep(time.Second)
			return nil
		}); !errors.Is(err, ErrVolumeTaken) {
			t.Errorf("FreezeVolumes while a Pod starts = %v, want ErrVolumeTaken", err)
		}
		for id, want := range map[string]bool{"v1": true, "v3": true, "v4": false} {
			if used, err := w.node.VolumeUsed(t.Context(), id); err != nil || used != want {
				t.Errorf("VolumeUsed(%s) = %v, %v; want %v", id, used, err, want)
			}
		}
	})
}

func TestFreezeNoticesPodThatHasExited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		time.Sleep(time.Second)
		second := int64(1)
		for _, tt := range []struct {
			pod, volume string
			want        error
		}{{"a", "v1", ErrVolumeTaken}, {"b", "v2", nil}} {
			err := w.node.FreezeVolumes(t.Context(), []string{"v1"}, time.Minute, func(ctx context.Context) error {
				w.putObject(newPod(tt.pod, withClaim(tt.volume, nil), func(p *corev1.Pod) {
					p.Spec.ActiveDeadlineSeconds = &second
					p.Spec.TerminationGracePeriodSeconds = &second
				}))
				time.Sleep(30 * time.Second)
				if users, err := w.node.volumeUsers(ctx, tt.volume); err != nil || len(users) > 0 {
					t.Errorf("volumeUsers() = %v, %v; want the Pod to have exited", users, err)
				}
				return nil
			})
			if !errors.Is(err, tt.want) {
				t.Errorf("FreezeVolumes while a Pod briefly uses %s = %v, want %v", tt.volume, err, tt.want)
			}
		}
	})
}

func TestBeforeCopyHook(t *testing.T) {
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
		w.putObject(newPod("a", withClaim("v1", map[string]string{storage.AnnotationBeforeCopy: "dump"})))
		time.Sleep(time.Second)
		if found, err := w.node.VolumeHook(t.Context(), []string{"v1"}, storage.AnnotationBeforeCopy); !found || err != nil || len(ran) != 1 || ran[0] != "/bin/sh -c dump" {
			t.Errorf("ran %q; VolumeHook = %v, %v; want one successful run", ran, found, err)
		}
		if _, err := w.node.VolumeHook(t.Context(), []string{"v1"}, storage.AnnotationBeforeCopy); err == nil || !strings.HasSuffix(err.Error(), "exited with code 1: password refused") {
			t.Errorf("second VolumeHook = %v, want the exit code and the last line", err)
		}
		if found, err := w.node.VolumeHook(t.Context(), []string{"v1"}, storage.AnnotationAfterCopy); found || err != nil {
			t.Errorf("VolumeHook without an after-copy hook = %v, %v, want false, nil", found, err)
		}
	})
}

func TestProbesIgnoreFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hang atomic.Bool
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Exec: func(ctx context.Context, _ container.ExecSpec) (int, error) {
				if hang.Load() {
					<-ctx.Done()
				}
				return 0, ctx.Err()
			}}
		})
		defer w.run()()
		w.putObject(newPod("a", withClaim("v1", nil), func(p *corev1.Pod) {
			probe := &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"ok"}}}, PeriodSeconds: 1, TimeoutSeconds: 1, FailureThreshold: 1, SuccessThreshold: 1}
			p.Spec.Containers[0].ReadinessProbe = probe
			p.Spec.Containers[0].LivenessProbe = probe.DeepCopy()
		}))
		time.Sleep(5 * time.Second)
		before := w.running("a")
		_ = w.node.FreezeVolumes(t.Context(), []string{"v1"}, 10*time.Second, func(context.Context) error {
			hang.Store(true)
			time.Sleep(5 * time.Second)
			hang.Store(false)
			return nil
		})
		time.Sleep(5 * time.Second)
		if after := w.running("a"); len(after) != 1 || len(before) != 1 || after[0].ID != before[0].ID || !core.PodReady(w.get("a")) {
			t.Errorf("containers before the freeze %v, after it %v, ready %v; want the same container, still ready", before, after, core.PodReady(w.get("a")))
		}
		hang.Store(true)
		time.Sleep(5 * time.Second)
		if core.PodReady(w.get("a")) {
			t.Error("a Pod that hangs without a freeze stays ready")
		}
	})
}

func TestVolumeUsedByPodDeletedDuringStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{StartTime: 5 * time.Second, Runs: containertest.Forever}
		})
		defer w.run()()
		w.putObject(newPod("a", withClaim("v1", nil)))
		time.Sleep(2 * time.Second)
		pod := w.get("a")
		w.commit(object.Delete(object.KeyOf(pod), object.Version(pod)))
		time.Sleep(time.Second)
		if used, err := w.node.VolumeUsed(t.Context(), "v1"); err != nil || !used {
			t.Errorf("during the start: VolumeUsed = %v, %v, want true", used, err)
		}
		time.Sleep(time.Minute)
		if used, err := w.node.VolumeUsed(t.Context(), "v1"); err != nil || used {
			t.Errorf("after cleanup: VolumeUsed = %v, %v, want false", used, err)
		}
	})
}

// A volume move waits for VolumesFreed, so the channel must be signaled even if the leader has not
// deleted the Pod yet.
func TestVolumesFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		w.putObject(newPod("a", withClaim("v1", nil)))
		time.Sleep(time.Second)
		w.setLeaderDown(true) // keep the Pod in the store
		w.delete("a", 5)
		select {
		case <-w.node.VolumesFreed():
		case <-time.After(time.Minute):
			t.Error("VolumesFreed was not signaled")
		}
		if used, err := w.node.VolumeUsed(t.Context(), "v1"); err != nil || used || w.get("a") == nil {
			t.Errorf("after the containers were removed: VolumeUsed = %v, %v, want false", used, err)
		}
		w.setLeaderDown(false)
		time.Sleep(time.Minute)
	})
}

// A failing command writes to stderr while a copy from its stdout is blocked. The stderr output
// must not be lost.
func TestTailConcurrentStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out tail
		stdout, writer := io.Pipe()
		copied := make(chan struct{})
		go func() {
			defer close(copied)
			_, _ = io.Copy(&out, stdout)
		}()
		synctest.Wait() // the copy is blocked on stdout
		_, _ = io.WriteString(&out, "flushing\nno such table\n")
		_ = writer.Close()
		<-copied
		if got := out.last(); got != "no such table" {
			t.Errorf("last() = %q, want the error message", got)
		}
	})
}
