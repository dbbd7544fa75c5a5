package handover

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// A world is a host with Docker, and a cluster that runs the project shop. The services web and db each have
// a volume with a file "orders". Each side appends a line to it when it starts, or stops. The node renames a third volume.
type world struct {
	networks []composenet.Docker

	t      *testing.T
	engine *enginetest.Engine
	host   *Host
	paths  map[string]string // of Docker's volumes, by claim and service

	mu       sync.Mutex
	output   strings.Builder
	journal  []byte
	claims   map[string]string // the contents of "orders"
	accepted map[string]string // every line that either side has written
	renamed  place
	podsRun  bool
	deleted  bool
	updated  string                  // the service that has another image in skein
	replaced string                  // the claim that has another volume
	fail     func(step string) error // may be nil
}

// A place is where the renamed volume is.
type place int

const (
	inSkein place = iota
	inDocker
	released // in Docker, and without a claim
)

func newWorld(t *testing.T, phase dockerproject.Phase) *world {
	w := &world{t: t, engine: enginetest.New(t), paths: map[string]string{}, claims: map[string]string{}, accepted: map[string]string{}, podsRun: true}
	w.host = &Host{Session: &cmdutil.Session{Stderr: w, Now: time.Now}, Engine: w.engine.Client()}
	t.Cleanup(w.host.Engine.Close)

	p := &dockerproject.Project{Namespace: "shop", Spec: dockerproject.Spec{Phase: phase, Name: "shop", Attempt: "1", SkeinRan: true, Command: "skein again"}}
	for _, service := range []string{"db", "web"} {
		w.paths[service] = w.engine.AddVolume(dockerengine.Volume{Name: service}).Mountpoint
		w.check(os.WriteFile(w.paths[service]+"/orders", []byte("old\n"), 0o644))
		w.claims[service] = "old\nskein\n"
		w.accepted[service] = w.claims[service]

		c := containerOf("shop", service, "", true)
		c.State.Running = false
		c.HostConfig.RestartPolicy.Name = noRestart
		if service == "web" {
			c.Config.Labels[dockerengine.LabelDependsOn] = "db:service_started:false"
		}
		p.Containers = append(p.Containers, dockerproject.Container{
			ID: w.engine.Add(c), Name: c.Name, Service: service, Running: true, Restart: dockerproject.RestartPolicy{Name: "always"},
		})
		p.Volumes = append(p.Volumes, dockerproject.Volume{Claim: service, Name: service, Path: w.paths[service], Imported: true})
	}
	p.Volumes = append(p.Volumes, dockerproject.Volume{Claim: "queue", Name: "queue", Path: "/volumes/queue/_data", ID: "pvc-1", Imported: true})
	w.store(p)
	w.engine.Intercept(w.intercept)
	return w
}

// containerOf returns a running container.
func containerOf(project, service, dependsOn string, withData bool) dockerengine.Container {
	c := enginetest.Compose(project, service)
	c.Config.Labels[dockerengine.LabelDependsOn] = dependsOn
	c.Mounts = []dockerengine.Mount{{Type: "volume", RW: withData}}
	return c
}

func (w *world) Networks(context.Context, string) ([]composenet.Docker, error) {
	return w.networks, nil
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Error(err)
	}
}

func (w *world) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.output.Write(b)
}

func (w *world) store(p *dockerproject.Project) {
	var err error
	w.journal, err = json.Marshal(p)
	w.check(err)
}

func (w *world) stored() *dockerproject.Project {
	var p dockerproject.Project
	w.check(json.Unmarshal(w.journal, &p))
	return &p
}

// move returns a Move as a new command would build it.
func (w *world) move() *Move {
	w.mu.Lock()
	defer w.mu.Unlock()
	return &Move{Host: w.host, Cluster: w, Group: []*dockerproject.Project{w.stored()}}
}

func (w *world) setFailure(fail func(step string) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fail = fail
}

// step runs an action, which may fail before or after its effect.
func (w *world) step(name string, action func()) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fail == nil {
		action()
		return nil
	}

	if err := w.fail(name); err != nil {
		return err
	}
	action()
	return w.fail("after " + name)
}

func (w *world) intercept(call string) error {
	verb, name, _ := strings.Cut(call, " ")
	if verb == "inspect" || verb == "list" {
		return nil
	}
	starts := verb == "start" && !w.engine.Get(name).State.Running
	return w.step(call, func() {
		if !starts {
			return
		}
		if phase := w.stored().Phase; w.podsRun || phase.Owner() != dockerproject.OwnerDocker {
			w.t.Errorf("%s in phase %s, while Pods run: %v", call, phase, w.podsRun)
		}
		if w.renamed == inSkein {
			w.t.Errorf("%s without the renamed volume", call)
		}
		service := strings.Split(name, "-")[1]
		w.accepted[service] += "docker\n"
		w.check(os.WriteFile(w.paths[service]+"/orders", []byte(w.read(w.paths[service])+"docker\n"), 0o644))
	})
}

func (w *world) read(dir string) string {
	text, err := os.ReadFile(filepath.Join(dir, "orders"))
	w.check(err)
	return string(text)
}

func (w *world) Record(_ context.Context, projects ...*dockerproject.Project) error {
	phase := projects[0].Phase
	dockerRuns := w.engine.Get("shop-db-1").State.Running || w.engine.Get("shop-web-1").State.Running
	if dockerRuns && phase.Owner() != dockerproject.OwnerDocker {
		w.t.Errorf("phase %s while Docker runs", phase)
	}
	return w.step("record "+string(phase), func() {
		if phase.Owner() == dockerproject.OwnerSkein && w.renamed != inSkein {
			w.t.Errorf("phase %s without the renamed volume", phase)
		}
		w.store(projects[0])
		w.podsRun = w.podsRun || phase.Owner() == dockerproject.OwnerSkein
	})
}

func (w *world) UpdatedService(context.Context, *dockerproject.Project) (string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.updated, nil
}

func (w *world) ReplacedClaim(context.Context, *dockerproject.Project) (string, error) {
	return w.replaced, nil
}

func (w *world) StopPods(context.Context, string) ([]string, error) {
	return nil, w.step("stop pods", func() {
		if w.podsRun {
			w.claims["db"] += "saved\n"
			w.accepted["db"] += "saved\n"
		}
		w.podsRun = false
	})
}

func (w *world) Transfer(_ context.Context, _ string, step dockerproject.Step, _ func(int64, string)) error {
	return w.step(string(step), func() {
		if phase := w.stored().Phase; !phase.Allows(step) {
			w.t.Errorf("%s in phase %s", step, phase)
		}

		switch {
		case step == dockerproject.Take:
			w.renamed = inSkein
		case step == dockerproject.Give && w.podsRun, step == dockerproject.Release && w.renamed == inSkein:
			w.t.Errorf("%s while skein uses the volume", step)
		case step == dockerproject.Give:
			w.renamed = inDocker
		case step == dockerproject.Release:
			w.renamed = released
		}
	})
}

func (w *world) ReadVolume(_ context.Context, _, claim, dir string, _ func(int64, int64)) error {
	return w.step("read "+claim, func() { w.check(os.WriteFile(dir+"/orders", []byte(w.claims[claim]), 0o644)) })
}

func (w *world) ReplaceVolume(_ context.Context, _ string, v dockerproject.Volume, _ func(int64, int64)) error {
	return w.step("replace "+v.Claim, func() { w.claims[v.Claim] = w.read(v.Path) })
}

func (w *world) Delete(context.Context, string) error {
	return w.step("delete", func() { w.deleted = true })
}

// expectInDocker checks that only Docker runs the project, with every write, and has kept its old data.
func (w *world) expectInDocker() {
	w.t.Helper()
	if phase := w.stored().Phase; phase != dockerproject.Returned || w.podsRun || !w.deleted {
		w.t.Errorf("phase %s, Pods run: %v, deleted: %v", phase, w.podsRun, w.deleted)
	}
	if w.renamed != released {
		w.t.Error("skein still has the claim of the renamed volume")
	}
	for service, path := range w.paths {
		if c := w.engine.Get("shop-" + service + "-1"); !c.State.Running || !c.HostConfig.RestartPolicy.IsAlways() {
			w.t.Errorf("%s is %s, with the policy %s", c.Name, c.State.Status, c.HostConfig.RestartPolicy.Name)
		}
		if got := w.read(path); got != w.accepted[service] {
			w.t.Errorf("Docker's %s has %q, want %q", service, got, w.accepted[service])
		}

		beside, _ := filepath.Glob(filepath.Dir(path) + "/*")
		if len(beside) != 2 || w.read(filepath.Join(beside[1], filepath.Base(path))) != "old\n" {
			w.t.Errorf("the volume has %q, want the new and the old data", beside)
		}
	}
}

// expectInSkein checks that only skein runs the project, with every write, and that Docker's paths are as before.
func (w *world) expectInSkein() {
	w.t.Helper()
	w.expectOwnedBySkein(dockerproject.Moved)
}

func (w *world) expectOwnedBySkein(want dockerproject.Phase) {
	w.t.Helper()
	if phase := w.stored().Phase; phase != want || !w.podsRun || w.deleted {
		w.t.Errorf("phase %s, Pods run: %v, deleted: %v", phase, w.podsRun, w.deleted)
	}
	for service, path := range w.paths {
		if c := w.engine.Get("shop-" + service + "-1"); c.State.Running || !c.HostConfig.RestartPolicy.IsNone() {
			w.t.Errorf("%s is %s, with the policy %s", c.Name, c.State.Status, c.HostConfig.RestartPolicy.Name)
		}
		if w.claims[service] != w.accepted[service] {
			w.t.Errorf("claim %s has %q, want %q", service, w.claims[service], w.accepted[service])
		}
		if beside, _ := filepath.Glob(filepath.Dir(path) + "/*"); len(beside) != 1 || w.read(path) != "old\n" {
			w.t.Errorf("the volume has %q, want only the old data", beside)
		}
	}
}
