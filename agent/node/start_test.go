package node

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/image"
)

func TestPermanentStartError(t *testing.T) {
	const runError = "RunContainerError"
	for name, tt := range map[string]struct {
		err  error
		want []string // one per reported attempt
	}{
		"misspelled command": {
			&container.SpecError{Err: errors.New("slep: not found")},
			[]string{object.ReasonStartError, object.ReasonStartError},
		},
		"transient missing directory": {&container.SpecError{Err: errors.New("no such directory"), Temporary: true}, []string{runError, runError, runError}},
		"host error":                  {errors.New("no control group"), []string{runError, runError, runError}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Err: tt.err} })
				defer w.run()()
				w.putObject(newPod("a"))
				advance(20 * time.Second)
				if got := w.warnings(t); !slices.Equal(got, tt.want) {
					t.Errorf("events %q, want %q", got, tt.want)
				}
				wait := w.get("a").Status.ContainerStatuses[0].State.Waiting
				if wait == nil || wait.Reason != tt.want[len(tt.want)-1] {
					t.Errorf("waiting state = %+v, want %s", wait, tt.want[len(tt.want)-1])
				}
			})
		})
	}
}

// hangingDisk blocks one step of a start for a minute, and counts starts and root file systems.
type hangingDisk struct {
	container.Driver
	step          string
	starts, roots atomic.Int32
}

func (d *hangingDisk) hang(step string) {
	if step == d.step {
		time.Sleep(time.Minute)
	}
}

func (d *hangingDisk) Prepare(ctx context.Context, sandbox container.Sandbox) error {
	d.hang("sandbox")
	return d.Driver.Prepare(ctx, sandbox)
}

func (d *hangingDisk) Start(ctx context.Context, spec container.Spec) error {
	d.starts.Add(1)
	return d.Driver.Start(ctx, spec)
}

type hangingImages struct {
	Images
	disk *hangingDisk
}

func (i hangingImages) Config(ctx context.Context, digest string) (image.Config, error) {
	i.disk.hang("image")
	return i.Images.Config(ctx, digest)
}

func (i hangingImages) Mounts(context.Context, string, string) ([]container.Mount, error) {
	i.disk.hang("root file system")
	i.disk.roots.Store(1)
	return nil, nil
}

func (i hangingImages) Release(context.Context, string) error {
	i.disk.roots.Store(0)
	return nil
}

func TestDeletionAbortsBlockedStart(t *testing.T) {
	edit := func(change func(*corev1.Pod)) func(*world) {
		return func(w *world) {
			pod := w.get("a")
			change(pod)
			w.putObject(pod)
		}
	}
	for name, tt := range map[string]struct {
		meanwhile func(*world)
		starts    int32
		stays     bool
	}{
		"deleted": {meanwhile: func(w *world) { w.delete("a", 300) }},
		"gone": {meanwhile: func(w *world) {
			w.commit(object.Delete(state.Key{Kind: object.KindPod, Namespace: "default", Name: "a"}, object.Version(w.get("a"))))
		}},
		"failed":       {meanwhile: edit(func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed }), stays: true},
		"only labeled": {meanwhile: edit(func(p *corev1.Pod) { p.Labels = map[string]string{"a": "b"} }), starts: 1, stays: true},
	} {
		for _, step := range []string{"sandbox", "image", "root file system"} {
			t.Run(name+"/"+step, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
					disk := &hangingDisk{Driver: w.driver, step: step}
					defer w.runNode(w.newNode(func(c *Config) {
						c.Driver = disk
						c.Images = hangingImages{w, disk}
					}))()
					w.putObject(newPod("a"))
					advance(30 * time.Second)
					tt.meanwhile(w)
					advance(2 * time.Minute)
					if starts, roots := disk.starts.Load(), disk.roots.Load(); starts != tt.starts || roots != tt.starts {
						t.Errorf("%d starts and %d root file systems, want %d of each", starts, roots, tt.starts)
					}
					if got := w.get("a") != nil; got != tt.stays {
						t.Errorf("Pod exists = %v, want %v", got, tt.stays)
					}
					if got := w.warnings(t); len(got) > 0 {
						t.Errorf("warnings %q, want none", got)
					}
				})
			})
		}
	}
}

func TestFailedStartReleasesItsRootFileSystem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Err: errors.New("no cgroup")} })
		disk := &hangingDisk{Driver: w.driver}
		defer w.runNode(w.newNode(func(c *Config) {
			c.Driver = disk
			c.Images = hangingImages{w, disk}
		}))()
		w.putObject(newPod("a"))
		advance(20 * time.Second)
		w.delete("a", 30)
		advance(time.Minute)
		if starts, roots := disk.starts.Load(), disk.roots.Load(); starts == 0 || roots != 0 {
			t.Errorf("%d root file systems are left after %d starts, want none", roots, starts)
		}
	})
}

func TestImageChange(t *testing.T) {
	for name, tt := range map[string]struct {
		first        string
		policy       corev1.RestartPolicy
		want         string
		wantRestarts int32
	}{
		"restarts a running container":      {"web", corev1.RestartPolicyAlways, "next", 1},
		"keeps one that would not restart":  {"web", corev1.RestartPolicyOnFailure, "web", 0},
		"ends the backoff of a failed pull": {"typo", corev1.RestartPolicyNever, "next", 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
				w.ensure = func(req imagepull.Request) error {
					if req.Reference == "typo" {
						return errors.New("not found")
					}
					return nil
				}
				defer w.run()()
				w.putObject(newPod("a", func(p *corev1.Pod) {
					p.Spec.RestartPolicy = tt.policy
					p.Spec.Containers[0].Image = tt.first
				}))
				advance(5 * time.Minute)
				pod := w.get("a")
				pod.Spec.Containers[0].Image = "next"
				w.putObject(pod)
				advance(5 * time.Second)
				got := w.get("a").Status.ContainerStatuses[0]
				if got.State.Running == nil || got.Image != tt.want || got.ImageID != "sha256:"+tt.want || got.RestartCount != tt.wantRestarts {
					t.Errorf("status = %+v, want image %s running after %d restarts", got, tt.want, tt.wantRestarts)
				}
			})
		})
	}
}
