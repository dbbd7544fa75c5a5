package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/overlayfs"
)

// overlayVolumes records mounts as "POD SOURCE on OVERLAY".
type overlayVolumes struct {
	nodeVolumes

	mu      sync.Mutex
	mounts  []string
	layers  []string
	problem error
	delay   time.Duration // of each mount
}

func (o *overlayVolumes) mount(pod, source, id string) (string, error) {
	time.Sleep(o.delay)
	o.mu.Lock()
	defer o.mu.Unlock()

	if id != "real" {
		if o.problem != nil {
			return "", o.problem
		}
		o.layers = append(o.layers, id)
	}
	o.mounts = append(o.mounts, fmt.Sprintf("%s %s on %s", strings.TrimPrefix(pod, "uid-"), source, id))
	return "/staged", nil
}

func (o *overlayVolumes) Host(pod, _ string, _ int, path string, _ volume.HostType, _ string) (string, error) {
	return o.mount(pod, path, "real")
}

func (o *overlayVolumes) Persistent(_ context.Context, pod, _ string, _ int, v volume.Persistent, _ string) (string, error) {
	return o.mount(pod, v.ID, "real")
}

func (o *overlayVolumes) OverlayHost(_ context.Context, overlay volume.Overlay, pod, _ string, _ int, path string, _ volume.HostType, _ string) (string, error) {
	if !slices.Contains(overlay.HostPaths, path) {
		return o.mount(pod, path, "real")
	}
	return o.mount(pod, path, overlay.ID)
}

func (o *overlayVolumes) OverlayPersistent(_ context.Context, id, pod, _ string, _ int, v volume.Persistent, _ string) (string, error) {
	return o.mount(pod, v.ID, id)
}

func (o *overlayVolumes) CheckOverlay(_ context.Context, c volume.OverlayCheck) error {
	return fmt.Errorf("\xff ignores %s", c.Pods)
}

func (o *overlayVolumes) OverlayProblem(string) error { return o.problem }

func (o *overlayVolumes) Overlays() ([]string, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.layers), nil
}

func (o *overlayVolumes) DiscardOverlay(id string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.layers = slices.DeleteFunc(o.layers, func(other string) bool { return other == id })
	return nil
}

// A rehearsalWorld is a project whose Closure has the overlay "first".
type rehearsalWorld struct {
	*world
	storage     *overlayVolumes
	beforeMount func()
}

func newRehearsalWorld(t *testing.T) *rehearsalWorld {
	w := &rehearsalWorld{world: newWorld(t, containertest.RunForever), beforeMount: func() {}}
	w.storage = &overlayVolumes{nodeVolumes: &w.volumes}
	w.setOverlay("first")
	return w
}

func (w *rehearsalWorld) Config(ctx context.Context, digest string) (image.Config, error) {
	w.beforeMount()
	return w.world.Config(ctx, digest)
}

func (w *rehearsalWorld) start() (stop func()) {
	stop = w.runNode(w.newNode(func(cfg *Config) {
		cfg.Volumes = w.storage
		cfg.Images = w
	}))
	w.sendSources(&skeinv1.SourcesResponse{Policy: &skeinv1.NamespacePolicy{Namespace: "default", Allows: []string{object.AnnotationHostPath}}})
	return stop
}

// setOverlay removes the overlay if id is empty.
func (w *rehearsalWorld) setOverlay(id string) {
	closure := &release.Closure{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: release.ProjectHistory, UID: "c"}}
	if id != "" {
		closure.Overlay = &release.Overlay{ID: id, HostPaths: []string{"/listed"}, Claims: []string{"listed"}}
	}
	w.putObject(closure)
}

// addPod mounts host paths and claims, which may end in ":ro". The claim "manual" is not managed.
func (w *rehearsalWorld) addPod(name, project string, sources ...string) {
	pod := newPod(name)
	bound := map[string]core.PodVolume{}
	for i, source := range sources {
		source, readOnly := strings.CutSuffix(source, ":ro")
		v := corev1.Volume{Name: fmt.Sprint("v", i)}
		if strings.HasPrefix(source, "/") {
			v.HostPath = &corev1.HostPathVolumeSource{Path: source}
		} else {
			v.PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: source}
			bound[source] = core.PodVolume{ID: source}
		}
		if source == "manual" {
			bound[source] = core.PodVolume{ID: source, Manual: &core.ManualVolume{Path: "/manual"}}
		}
		withVolumes(v)(pod)
		pod.Spec.Containers[0].VolumeMounts[i].ReadOnly = readOnly
	}

	pod.Labels = map[string]string{release.LabelProject: project}
	if err := core.SetPodVolumes(pod, bound); err != nil {
		w.t.Fatal(err)
	}
	w.putObject(pod)
}

// wantMounts waits for a minute, and checks the mounts since its last call.
func (w *rehearsalWorld) wantMounts(want ...string) {
	w.t.Helper()
	advance(time.Minute)
	w.storage.mu.Lock()
	defer w.storage.mu.Unlock()

	if diff := cmp.Diff(want, w.storage.mounts); diff != "" {
		w.t.Errorf("mounts (-want +got):\n%s", diff)
	}
	w.storage.mounts = nil
}

func (w *rehearsalWorld) wantLayers(want ...string) {
	w.t.Helper()
	advance(time.Minute)
	if got, _ := w.storage.Overlays(); !slices.Equal(got, want) {
		w.t.Errorf("overlays = %q, want %q", got, want)
	}
}

func TestOnlyRehearsalPodsGetOverlay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newRehearsalWorld(t)
		defer w.start()()

		w.addPod("a", "default", "/listed:ro", "listed:ro", "/omitted", "omitted", "/other:ro", "other:ro")
		mounts := []string{"a /listed on first", "a listed on first", "a /omitted on first", "a omitted on first", "a /other on real", "a other on real"}
		w.wantMounts(mounts...)
		w.driver.Exit(w.running("a")[0].ID, 1)
		w.wantMounts(mounts...)

		w.addPod("neighbor", "", "/listed")
		w.wantMounts("neighbor /listed on real")

		w.delete("a", 0)
		w.setOverlay("")
		w.addPod("b", "default", "/listed", "listed")
		w.wantMounts("b /listed on real", "b listed on real")
		w.wantLayers()
	})
}

func TestRehearsalPodNeverGetsRealStorage(t *testing.T) {
	run := func(name string, test func(*rehearsalWorld)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(newRehearsalWorld(t)) })
		})
	}

	for _, next := range []string{"", "second"} {
		run("deleted during its start "+next, func(w *rehearsalWorld) {
			defer w.start()()
			advance(time.Second)
			w.beforeMount = func() {
				w.delete("a", 30)
				w.setOverlay(next)
			}
			w.addPod("a", "default", "/listed")
			w.wantMounts()
		})

		run("outlives its overlay "+next, func(w *rehearsalWorld) {
			defer w.start()()
			w.addPod("a", "default", "/listed")
			w.wantMounts("a /listed on first")

			w.setOverlay(next)
			w.driver.Exit(w.running("a")[0].ID, 1)
			advance(time.Hour)
			w.wantMounts()
		})
	}

	run("reboot without a leader", func(w *rehearsalWorld) {
		stop := w.start()
		w.addPod("a", "default", "/listed")
		w.wantMounts("a /listed on first")
		stop()

		w.driver.Reboot()
		w.storage.problem = overlayfs.ErrLost
		w.synced = make(chan struct{})
		defer w.start()()
		w.wantMounts()
		w.wantWaiting("a", overlayfs.ErrLost.Error())
	})

	run("unmanaged volume", func(w *rehearsalWorld) {
		defer w.start()()
		w.addPod("a", "default", "manual")
		w.wantWaiting("a", "cannot undo writes")
	})
}

func (w *rehearsalWorld) wantWaiting(pod, text string) {
	w.t.Helper()
	advance(time.Minute)
	if s := w.get(pod).Status.ContainerStatuses[0].State; s.Waiting == nil || !strings.Contains(s.Waiting.Message, text) {
		w.t.Errorf("the container's state is %v, want it to wait with %q", &s, text)
	}
}

func TestObsoleteOverlaysAreDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newRehearsalWorld(t)
		w.storage.layers = []string{"crashed", "first"}
		w.storage.delay = 30 * time.Second
		w.leaderless.Store(true)
		defer w.start()()
		w.wantLayers("crashed", "first")

		w.leaderless.Store(false)
		w.wantLayers("first")

		// A slow mount creates the overlay again after the end of its trial.
		w.addPod("a", "default", "/listed")
		advance(10 * time.Second)
		w.delete("a", 0)
		w.setOverlay("")
		w.wantMounts("a /listed on first")
		w.wantLayers()
	})
}

func TestNodeReportsOnOverlays(t *testing.T) {
	w := newRehearsalWorld(t)
	w.addPod("a", "default")
	w.addPod("neighbor", "")
	manager := w.newNode(func(cfg *Config) { cfg.Volumes = w.storage }).Overlays()

	check, err := manager.CheckOverlay(t.Context(), &skeinv1.CheckOverlayRequest{Namespace: "default"})
	if want := "? ignores [uid-a]"; check.GetRefusal() != want {
		t.Errorf("CheckOverlay = %v, %v; want %q", check, err, want)
	}

	for problem, noRoom := range map[error]bool{errors.Join(overlayfs.ErrNoRoom): true, overlayfs.ErrLost: false} {
		w.storage.problem = problem
		got, err := manager.OverlayProblem(t.Context(), &skeinv1.OverlayProblemRequest{Id: "first"})
		if got.GetProblem() != problem.Error() || got.GetNoRoom() != noRoom {
			t.Errorf("OverlayProblem = %v, %v for %v", got, err, problem)
		}
	}
}
