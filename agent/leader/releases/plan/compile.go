// Package plan decides how a release of a Compose project proceeds. It has no side effects.
//
// Compile divides the difference between two versions of a project into steps, one for each service.
// Next maps the steps and the observed state to the next actions. An apply and an undo differ only in
// their Input, and a rollback takes the same steps backward.
package plan

import (
	"cmp"
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

// An Input is the difference between the live project and the desired one.
type Input struct {
	Live, Desired Objects
	Writes        []release.Change // the desired objects that differ
	Deletes       []release.Change // live objects
	Files         []release.File
	Dependencies  depgraph.Graph
	Seen          map[string]Status // of the live services
	Unlisted      []string          // desired services that keep their live objects
	Unordered     bool              // no service waits for its dependencies
	Undo          bool
	Stopped       bool // all Pods have been stopped
	Held          bool // the live objects may be older than the data
	Unchanged     bool // the run only starts what ran before, so a service that was rolled back stays so
}

type compiler struct {
	Input
	run    *release.Run
	shared *release.Step
}

// Compile returns the steps that lead from the live project to the desired one.
func Compile(in Input) *release.Run {
	c := &compiler{Input: in, run: &release.Run{Files: in.Files}}
	c.addSteps()

	for _, change := range in.Writes {
		c.assignWrite(change)
	}
	for _, change := range in.Deletes {
		c.assignDelete(change)
	}
	c.shareTradedPorts()
	c.handOverVolumes()
	c.assignFiles()

	if in.Undo {
		c.alignSharers()
	}
	if retries := !in.Undo || in.Held; retries && !in.Unchanged {
		c.retryRollbacks()
	}
	return c.run
}

// Changes reports whether a run changes what the project runs.
func Changes(run *release.Run) bool {
	return len(run.Cleanup) > 0 || len(run.Select((*release.Step).Changes)) > 0
}

func (c *compiler) addSteps() {
	workloads := c.Desired.Workloads()
	graph := depgraph.Graph{}
	for _, w := range workloads {
		graph[ServiceOf(w)] = c.Dependencies[ServiceOf(w)]
	}

	depths := graph.Depths()
	slices.SortStableFunc(workloads, func(a, b object.Object) int { return cmp.Compare(depths[ServiceOf(a)], depths[ServiceOf(b)]) })

	needs := graph.Acyclic()
	c.run.Steps = []release.Step{{State: release.StepPending}}
	for _, w := range workloads {
		if c.run.Step(ServiceOf(w)) != nil {
			continue // an interrupted apply before 0.6.0 can have left two Jobs of a service
		}

		step := c.newStep(w)
		step.Migration = step.IsJob() && mustComplete(graph, step.Service)
		if !c.Unordered {
			step.Needs = needs[step.Service]
		}
		c.run.Steps = append(c.run.Steps, step)
	}
	c.shared = &c.run.Steps[0]
}

// mustComplete reports whether any service waits for another one to complete.
func mustComplete(graph depgraph.Graph, service string) bool {
	for _, edges := range graph {
		if slices.ContainsFunc(edges, func(e depgraph.Edge) bool { return e.On == service && e.Condition == depgraph.Completed }) {
			return true
		}
	}
	return false
}

func (c *compiler) newStep(workload object.Object) release.Step {
	step := release.Step{Service: ServiceOf(workload), Workload: RefOf(workload), State: release.StepPending, Volumes: c.dataOf(workload)}
	seen := c.Seen[step.Service]
	longRunning := object.KindOf(workload).Pods.RollOut == object.Yes

	if same := c.Live.Find(step.Workload); same != nil {
		step.Program = ProgramOf(same)
	}
	step.NewProgram = step.Program != ProgramOf(workload)
	step.Revive = longRunning && len(seen.Exited) > 0
	step.ReturnsFiles = longRunning && apps.RollsBack(workload) && seen.Health == Healthy
	step.Excused = c.Undo && HasEnded(workload) // it is restored with its result

	if c.Stopped {
		step.Revive = step.Workload.Kind != object.KindCronJob && !HasEnded(workload)
	}

	live := c.Live.WorkloadOf(step.Service)
	step.New = live == nil
	if live != nil {
		step.Images = imageChanges(seen.Images, ImagesOf(workload))
	}
	return step
}

// dataOf returns the writable volumes of a workload, except single local files.
func (c *compiler) dataOf(workload object.Object) []string {
	return slices.DeleteFunc(writableVolumes(workload), func(name string) bool {
		claim := c.Desired.Find(release.Ref{Kind: object.KindPersistentVolumeClaim, Name: name})
		return claim != nil && FileOf(claim).Single
	})
}

// assignWrite adds the write of an object to the steps that it affects.
func (c *compiler) assignWrite(change release.Change) {
	obj := c.Desired.Find(change.Ref)
	created := change.Action == manifest.Created

	if isConfig(change.Ref) && !created {
		readers := c.readersOf(change.Ref)
		for _, step := range readers {
			step.Writes = append(step.Writes, change)
			step.NewProgram = step.NewProgram || step.Workload.Kind == object.KindDeployment
		}
		if len(readers) > 0 {
			return
		}
	}

	// The name of a new service resolves from the start, because other services may look it up
	// without depending on it.
	step := cmp.Or(c.run.Step(ownerOf(obj)), c.shared)
	if step.New && change.Ref != step.Workload {
		step = c.shared
	}
	step.Writes = append(step.Writes, change)
}

func (c *compiler) readersOf(config release.Ref) []*release.Step {
	return c.run.Select(func(s *release.Step) bool {
		return s != c.shared && slices.Contains(ConfigOf(c.Desired.Find(s.Workload)), config)
	})
}

// assignDelete schedules the deletion of an object as late as possible.
func (c *compiler) assignDelete(change release.Change) {
	obj := c.Live.Find(change.Ref)
	step := c.run.Step(ownerOf(obj))
	orphan := step == nil || step == c.shared
	recreated := c.Desired.Find(change.Ref) != nil

	switch {
	case orphan && isWorkload(obj) && c.obstructs(obj):
		c.shared.Stops = append(c.shared.Stops, change)
	case orphan, isConfig(change.Ref):
		c.run.Cleanup = append(c.run.Cleanup, change)
	case recreated, isWorkload(obj) && !HasEnded(obj):
		step.Stops = append(step.Stops, change)
		step.NewProgram = true
	default:
		step.Deletes = append(step.Deletes, change)
	}
}

// obstructs reports whether a removed workload must stop before the others change.
func (c *compiler) obstructs(removed object.Object) bool {
	if c.Undo || usesHostPorts(removed) {
		return true
	}

	volumes := writableVolumes(removed)
	return slices.ContainsFunc(c.Desired.Workloads(), func(w object.Object) bool { return overlaps(volumes, writableVolumes(w)) })
}

// assignFiles adds each edit to the services that mount it.
func (c *compiler) assignFiles() {
	for _, file := range c.Files {
		users := c.run.Select(func(s *release.Step) bool {
			return s != c.shared && mountsClaim(c.Desired.Find(s.Workload), file.Claim)
		})
		if len(users) == 0 {
			users = append(users, c.shared)
		}

		for _, step := range users {
			step.Files = append(step.Files, file.Claim)
		}
	}
}

// retryRollbacks starts the templates again that have been rolled back. The cause may have been
// fixed elsewhere, and an apply cannot succeed while a service runs an earlier version.
func (c *compiler) retryRollbacks() {
	for _, step := range c.run.Select(func(s *release.Step) bool { return c.Seen[s.Service].Health == RolledBack }) {
		if slices.Contains(c.Unlisted, step.Service) {
			continue
		}
		step.Retry = !step.NewProgram
		step.NewProgram = true
		step.Writes = withChange(step.Writes, release.Change{Ref: step.Workload, Action: manifest.Configured})
	}
}

// withChange adds a change to a list, unless the list has one for that object.
func withChange(list []release.Change, change release.Change) []release.Change {
	if slices.ContainsFunc(list, func(other release.Change) bool { return other.Ref == change.Ref }) {
		return list
	}
	return append(list, change)
}

func overlaps[T comparable](a, b []T) bool {
	return slices.ContainsFunc(a, func(item T) bool { return slices.Contains(b, item) })
}
