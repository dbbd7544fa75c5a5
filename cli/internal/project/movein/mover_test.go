package movein

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// A fakeProject has one container and one volume on each side.
type fakeProject struct {
	id, startedAt string
	running       bool
	restart       string
	record        *dockerproject.Project

	prepared, applied   bool
	taken               string // the ID of skein's volume, while that has the data
	acknowledged        []int
	inDocker, inCluster []int // the orders in the volume
}

// A fakeServer implements steps for the projects proxy and shop, which move together. Before each step, a
// visitor writes to the side that runs.
type fakeServer struct {
	t        *testing.T
	projects map[string]*fakeProject
	calls    []string
	// intercept may fail a step, before or after its effect.
	intercept func(call string, done bool) error
	broken    bool           // the check fails
	problems  []plan.Problem // of the shop's files

	dockerIsFull bool // a fallback leaves the projects in skein
}

var fakeNames = []string{"proxy", "shop"}

func newFakeServer(t *testing.T) *fakeServer {
	s := &fakeServer{t: t, projects: map[string]*fakeProject{}}
	for _, name := range fakeNames {
		s.projects[name] = &fakeProject{id: name + "-id", running: true, restart: "always"}
	}
	return s
}

func (p *fakeProject) runsInSkein() bool {
	return p.applied && p.record.Phase.Owner() == dockerproject.OwnerSkein
}

func (s *fakeServer) visit() {
	for name, p := range s.projects {
		order := len(p.acknowledged)
		switch {
		case p.running && p.runsInSkein():
			s.t.Errorf("both sides run %s after %v", name, s.calls)
		case p.running:
			p.inDocker = append(p.inDocker, order)
		case p.runsInSkein():
			p.inCluster = append(p.inCluster, order)
		default:
			continue
		}
		p.acknowledged = append(p.acknowledged, order)
	}
}

func (s *fakeServer) step(ctx context.Context, call string, effect func() error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	s.calls = append(s.calls, call)
	s.visit()
	if s.intercept == nil {
		return effect()
	}

	if err := s.intercept(call, false); err != nil {
		return err
	}
	return errors.Join(effect(), s.intercept(call, true))
}

// boot starts the containers that have a restart policy, as Docker does after a power cut.
func (s *fakeServer) boot() {
	for _, p := range s.projects {
		p.running = p.restart == "always"
		if p.running {
			p.startedAt += "+"
		}
	}
	s.visit()
}

func (s *fakeServer) Hold(ctx context.Context, _ *plan.Group) (func(), error) {
	return func() {}, s.step(ctx, "hold", func() error { return nil })
}

func cloneRecord(r *dockerproject.Project) *dockerproject.Project {
	if r == nil {
		return nil
	}
	out := *r
	out.Containers = slices.Clone(r.Containers)
	out.Volumes = slices.Clone(r.Volumes)
	return &out
}

func (s *fakeServer) Put(ctx context.Context, records []*dockerproject.Project) error {
	err := s.step(ctx, "put "+string(records[0].Phase), func() error {
		for _, r := range records {
			if old := s.projects[r.Name].record; old != nil && old.Generation != r.Generation {
				return dockerjournal.ErrConflict
			}
		}
		for _, r := range records {
			stored := cloneRecord(r)
			stored.Generation++
			stored.SkeinRan = stored.SkeinRan || r.Phase.Owner() == dockerproject.OwnerSkein
			s.projects[r.Name].record = stored
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, r := range records {
		*r = *cloneRecord(s.projects[r.Name].record)
	}
	return nil
}

func (s *fakeServer) Get(ctx context.Context, namespace string) (*dockerproject.Project, error) {
	return cloneRecord(s.projects[namespace].record), s.step(ctx, "get", func() error { return nil })
}

func (s *fakeServer) containerOf(name string) dockerengine.Container {
	p := s.projects[name]
	return dockerengine.Container{
		ID: p.id, Name: name + "-web-1", State: &container.State{Running: p.running, StartedAt: p.startedAt},
		HostConfig: &container.HostConfig{RestartPolicy: container.RestartPolicy{Name: container.RestartPolicyMode(p.restart)}},
		Config:     &container.Config{Labels: map[string]string{dockerengine.LabelProject: name, dockerengine.LabelService: "web", dockerengine.LabelOneOff: "False"}},
	}
}

func (s *fakeServer) Containers(ctx context.Context, project string) ([]dockerengine.Container, error) {
	err := s.step(ctx, "list", func() error { return nil })
	return []dockerengine.Container{s.containerOf(project)}, err
}

func (s *fakeServer) Prepare(ctx context.Context, p *plan.Project) error {
	return s.step(ctx, "prepare", func() error {
		s.projects[p.Name].prepared = true
		return nil
	})
}

func (s *fakeServer) TakeBaseline(ctx context.Context, p *plan.Project) error {
	return s.step(ctx, "baseline", func() error {
		if !s.projects[p.Name].running {
			s.t.Errorf("the baseline of %s is taken while it is stopped", p.Name)
		}
		return nil
	})
}

func (s *fakeServer) Stop(ctx context.Context, containers []dockerengine.Container) error {
	for _, c := range containers {
		p := s.projects[dockerengine.Project(c)]
		err := s.step(ctx, "stop", func() error {
			p.restart = "no"
			p.running = false
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Transfer renames the volumes.
func (s *fakeServer) Transfer(ctx context.Context, _ *plan.Group, records []*dockerproject.Project, step dockerproject.Step) error {
	for _, r := range records {
		p := s.projects[r.Name]
		err := s.step(ctx, string(step), func() error {
			if !p.record.Phase.Allows(step) {
				s.t.Errorf("%s in phase %s", step, p.record.Phase)
			}
			if id := p.record.Volumes[0].ID; step == dockerproject.Take && p.taken != id {
				p.taken = id
				p.inCluster = p.inDocker
				p.inDocker = nil
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *fakeServer) Mirror(ctx context.Context, namespace string, claims []string) error {
	return s.step(ctx, "mirror "+namespace+"/"+strings.Join(claims, ","), func() error { return nil })
}

func (s *fakeServer) Start(ctx context.Context, projects []*plan.Project) error {
	for _, project := range projects {
		p := s.projects[project.Name]
		err := s.step(ctx, "start", func() error {
			if !p.prepared || p.applied {
				s.t.Errorf("%s is applied; prepared: %v, already applied: %v", project.Name, p.prepared, p.applied)
			}
			p.applied = true
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *fakeServer) Judge(ctx context.Context, _ *plan.Group) (dockerjournal.Verdict, error) {
	err := s.step(ctx, "judge", func() error { return nil })
	passed := !s.broken && s.projects["shop"].runsInSkein() && s.projects["proxy"].runsInSkein()
	return dockerjournal.Verdict{Passed: passed, Namespace: "shop", Reason: "its page answers 500"}, err
}

// HandBack uses only the records, as the real one does.
func (s *fakeServer) HandBack(ctx context.Context, records []*dockerproject.Project, reason string) error {
	enter := func(phase dockerproject.Phase) error {
		for _, r := range records {
			r.Phase = phase
			r.Reason = reason
		}
		return s.Put(ctx, records)
	}

	if s.dockerIsFull {
		return handover.FallbackError{Failure: clierr.Failed("free some space", "skein keeps the services")}
	}
	if records[0].Phase != dockerproject.FallbackStarting {
		if err := enter(dockerproject.FallbackStopping); err != nil {
			return err
		}
		for _, r := range records {
			p := s.projects[r.Name]
			p.applied = false
			if p.taken == r.Volumes[0].ID {
				p.taken = ""
				p.inDocker = p.inCluster
				p.inCluster = nil
			}
		}
		if err := enter(dockerproject.FallbackStarting); err != nil {
			return err
		}
	}

	for _, r := range records {
		s.projects[r.Name].restart = r.Containers[0].Restart.Name
		s.projects[r.Name].running = r.Containers[0].Running
	}
	return enter(dockerproject.Returned)
}

// survey returns the group as a new command would plan it, or nil if it has moved.
func (s *fakeServer) survey() *plan.Group {
	var containers []dockerengine.Container
	var records []*dockerproject.Project
	for _, name := range fakeNames {
		containers = append(containers, s.containerOf(name))
		s.projects[name].prepared = false
		if r := s.projects[name].record; r != nil {
			records = append(records, cloneRecord(r))
		}
	}

	g := &plan.Group{}
	for _, source := range plan.Sources("n1", containers, records) {
		if source.Moved("n1") {
			return nil
		}
		if source.Interrupted("n1") {
			g.Phase = source.Record.Phase
		}

		web := compose.Object{Service: "web", Fields: map[string]any{"kind": "Deployment", "metadata": map[string]any{"name": "web", "labels": map[string]any{"app": "web"}}}}
		c := &plan.Candidate{Source: source, Manifest: &compose.Manifest{Objects: []compose.Object{web}}}
		if s.projects[source.Name].applied {
			c.Existing = []string{"deployment/web"}
		}
		if source.Name == "shop" {
			c.Problems = s.problems
		}
		g.Projects = append(g.Projects, &plan.Project{Candidate: c, Imports: []plan.Import{{Volume: dockerproject.Volume{Claim: "data"}}}})
	}
	return g
}

func (s *fakeServer) move(ctx context.Context, g *plan.Group) error {
	if g == nil {
		return nil
	}
	m := &mover{steps: s, out: io.Discard, log: io.Discard, node: "n1", engineRoot: "/var/lib/docker"}
	return m.moveAll(ctx, []*plan.Group{g})
}

func (s *fakeServer) run() error { return s.move(s.t.Context(), s.survey()) }

// runUntil presses Ctrl-C at the first step for which at returns true.
func (s *fakeServer) runUntil(at func(call string, done bool) bool) error {
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	s.intercept = func(call string, done bool) error {
		if ctx.Err() == nil && at(call, done) {
			cancel()
			return ctx.Err()
		}
		return nil
	}
	defer func() { s.intercept = nil }()
	return s.move(ctx, s.survey())
}

// expect checks which side runs the projects, also after a reboot, and that it has every order.
func (s *fakeServer) expect(phase dockerproject.Phase) {
	s.t.Helper()
	for name, p := range s.projects {
		if p.record != nil && p.record.Phase != phase {
			s.t.Errorf("%s is in phase %s, want %s; calls: %v", name, p.record.Phase, phase, s.calls)
		}
		inSkein := phase == dockerproject.Moved
		if p.runsInSkein() != inSkein || p.running == inSkein || (p.restart == "always") == inSkein {
			s.t.Errorf("%s: in skein %v, in Docker %v with the policy %q; calls: %v", name, p.runsInSkein(), p.running, p.restart, s.calls)
		}

		orders := p.inDocker
		if inSkein {
			orders = p.inCluster
		}
		if !slices.Equal(orders, p.acknowledged) {
			s.t.Errorf("%s has the orders %v of %v; calls: %v", name, orders, p.acknowledged, s.calls)
		}
	}
}

func expectFailure(t *testing.T, err error, code int, text string) {
	t.Helper()
	if err == nil {
		t.Fatalf("no error, want %q", text)
	}
	if f := clierr.From(clierr.Flatten(err)[0]); f.Code != code || !strings.Contains(f.Message+"\n"+f.Hint, text) {
		t.Errorf("got %+v, want code %d and %q", *f, code, text)
	}
}

func TestMoveStopsDockerOnlyAfterThePreparation(t *testing.T) {
	t.Parallel()
	s := newFakeServer(t)
	if err := s.run(); err != nil {
		t.Fatal(err)
	}

	s.expect(dockerproject.Moved)
	got := strings.Join(slices.Compact(slices.DeleteFunc(s.calls, func(call string) bool { return call == "list" })), ", ")
	const want = "hold, put InPreparing, prepare, CopyAhead, baseline, put InStopping, stop, put InImporting, Take, put InStarting, start, judge, put Moved"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// nth returns a function that selects the beginning or the end of a step, counted from 0.
func nth(n int) func(string, bool) bool {
	return func(string, bool) bool {
		n--
		return n == -1
	}
}

func TestSameCommandContinuesAfterEachInterruption(t *testing.T) {
	t.Parallel()
	for _, broken := range []bool{false, true} {
		for _, powerCut := range []bool{false, true} {
			whole := newFakeServer(t)
			whole.broken = broken
			_ = whole.run()

			for n := range 2 * len(whole.calls) {
				t.Run(fmt.Sprintf("broken=%v/powerCut=%v/%d %s", broken, powerCut, n, whole.calls[n/2]), func(t *testing.T) {
					s := newFakeServer(t)
					s.broken = broken
					if err := s.runUntil(nth(n)); err == nil {
						t.Error("the interrupted command succeeded")
					}
					if powerCut {
						s.boot()
					}

					err := s.run()
					if broken {
						expectFailure(t, err, clierr.ExitRolledBack, "its page answers 500")
						s.expect(dockerproject.Returned)
						return
					}
					if err != nil {
						t.Fatal(err)
					}
					s.expect(dockerproject.Moved)
				})
			}
		}
	}
}

// The error stands for a full disk, a refusal or a lost response.
func TestEachFailureLeavesOneSideWithAllData(t *testing.T) {
	t.Parallel()
	whole := newFakeServer(t)
	_ = whole.run()

	for n := range 2 * len(whole.calls) {
		t.Run(fmt.Sprint(n, " ", whole.calls[n/2]), func(t *testing.T) {
			s := newFakeServer(t)
			fails := nth(n)
			s.intercept = func(call string, done bool) error {
				if fails(call, done) {
					return errors.New("no space left on device")
				}
				return nil
			}

			err := s.run()
			switch call := whole.calls[n/2]; call {
			case "hold", "put InPreparing", "judge", "put Moved":
				expectFailure(t, err, clierr.ExitFailed, "no space left")
			case "prepare", "CopyAhead", "baseline":
				expectFailure(t, err, clierr.ExitFailed, "nothing was stopped")
				s.expect(dockerproject.Returned)
			default:
				s.expect(dockerproject.Returned)
			}

			if err := s.run(); err != nil {
				t.Fatal(err)
			}
			s.expect(dockerproject.Moved)
		})
	}
}

func TestInterruptionNamesTheCommandThatContinues(t *testing.T) {
	t.Parallel()
	s := newFakeServer(t)
	err := s.runUntil(func(call string, _ bool) bool { return call == "Take" })
	expectFailure(t, err, clierr.ExitCanceled, "the services may be down\n"+`to continue, run "skein apply --from-docker -p proxy"`)
}

func TestEditDuringAnInterruption(t *testing.T) {
	t.Parallel()
	for at, want := range map[string]dockerproject.Phase{"Take": dockerproject.Returned, "start": dockerproject.Returned, "judge": dockerproject.Moved} {
		s := newFakeServer(t)
		_ = s.runUntil(func(call string, _ bool) bool { return call == at })
		s.problems = []plan.Problem{{Text: "the Compose file no longer exists"}}

		if err := s.run(); (err == nil) != (want == dockerproject.Moved) {
			t.Errorf("after an interruption at %s: %v", at, err)
		}
		s.expect(want)
	}
}

func TestContainerThatStartsDuringTheTransferEndsTheMove(t *testing.T) {
	t.Parallel()
	s := newFakeServer(t)
	s.intercept = func(call string, done bool) error {
		if call == "Take" && done { // the node stops it again
			proxy := s.projects["proxy"]
			proxy.startedAt += "+"
		}
		return nil
	}

	expectFailure(t, s.run(), clierr.ExitRolledBack, "Docker started a container again")
	s.expect(dockerproject.Returned)
}

func TestOutdatedPlanChangesNothing(t *testing.T) {
	t.Parallel()
	t.Run("Docker has recreated a container", func(t *testing.T) {
		s := newFakeServer(t)
		g := s.survey()
		s.projects["shop"].id = "new"

		expectFailure(t, s.move(t.Context(), g), clierr.ExitFailed, "the containers of shop have changed since the plan")
		s.expect(dockerproject.Returned)
	})

	t.Run("another command has finished the move", func(t *testing.T) {
		s := newFakeServer(t)
		_ = s.runUntil(func(call string, _ bool) bool { return call == "Take" })
		g := s.survey()
		if err := s.run(); err != nil {
			t.Fatal(err)
		}

		expectFailure(t, s.move(t.Context(), g), clierr.ExitFailed, "another command")
		s.expect(dockerproject.Moved)
	})
}

func TestMirrorFollowsTheMove(t *testing.T) {
	t.Parallel()
	s := newFakeServer(t)
	g := s.survey()
	g.Projects[1].Imports[0].Mirror = true
	s.intercept = func(call string, _ bool) error {
		if call == "mirror shop/data" {
			return errors.New("no room")
		}
		return nil
	}

	expectFailure(t, s.move(t.Context(), g), clierr.ExitFailed, "may not be mirrored: no room\n"+`run "skein volume mirror data -n shop"`)
	s.expect(dockerproject.Moved)
}

func TestContainerThatIsReplacedAfterThePreparationEndsTheMove(t *testing.T) {
	t.Parallel()
	s := newFakeServer(t)
	_ = s.runUntil(func(call string, _ bool) bool { return call == "stop" })
	g := s.survey()
	s.projects["shop"].id = "new" // while the command waits for its answer

	expectFailure(t, s.move(t.Context(), g), clierr.ExitRolledBack, "the containers of shop have changed since the plan")
	s.expect(dockerproject.Returned)
}

func TestProjectThatCannotStartFallsBackWithoutACheck(t *testing.T) {
	t.Parallel()
	s := newFakeServer(t)
	_ = s.runUntil(func(call string, _ bool) bool { return call == "start" })
	s.problems = []plan.Problem{{Text: "the Compose file no longer exists"}}

	expectFailure(t, s.run(), clierr.ExitRolledBack, "shop: the Compose file no longer exists")
	if slices.Contains(s.calls, "judge") {
		t.Errorf("the outage includes a check that cannot pass: %v", s.calls)
	}
}

func TestMoveInAfterAMoveBackTakesDockersNewerData(t *testing.T) {
	t.Parallel()
	whole := newFakeServer(t)
	_ = whole.run()

	for n := range 2 * len(whole.calls) {
		s := newFakeServer(t)
		s.broken = true
		_ = s.run() // leaves records in which skein has run
		s.broken = false
		s.visit()

		_ = s.runUntil(nth(n))
		s.problems = []plan.Problem{{Text: "the file was edited"}}
		if g := s.survey(); g != nil && g.Phase != "" {
			_ = s.move(t.Context(), g)
		}

		s.problems = nil
		if err := s.run(); err != nil {
			t.Fatal(err)
		}
		s.expect(dockerproject.Moved)
	}
}

func TestFallbackThatKeepsTheProjectsIsNotReportedAsDone(t *testing.T) {
	t.Parallel()
	s := newFakeServer(t)
	s.broken = true
	s.dockerIsFull = true
	expectFailure(t, s.run(), clierr.ExitFailed, "skein keeps the services\nfree some space")

	s.dockerIsFull = false
	expectFailure(t, s.run(), clierr.ExitRolledBack, "Docker runs proxy and shop again")
	s.expect(dockerproject.Returned)
}
