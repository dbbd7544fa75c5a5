package names

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/storage/volumename"
	"github.com/skein-dev/skein/internal/storage/volumename/namemsg"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// All services of a project are recorded, because one without a volume may migrate the database of another.

const (
	// leaderTimeout is how long a container waits for the leader and the other nodes, which otherwise get
	// the record from the next reports.
	leaderTimeout = 3 * time.Second
	// diskTimeout is how long it waits for this node's disk.
	diskTimeout = 20 * time.Second
	// rolloutTime is how long a new image may be absent from a node on which the previous one still runs,
	// before it counts as rolled back.
	rolloutTime = time.Minute
)

// A Container is a container that starts or runs.
type Container struct {
	Pod                 *corev1.Pod
	Name, Image, Digest string
	StartedAt           time.Time // zero if it is about to start
	Restart             bool      // the Pod has started it before
}

// project returns the Compose project of which the container is a service, or "".
func (c Container) project() string {
	inProject := c.Pod.Labels[release.LabelProject] == c.Pod.Namespace
	if !inProject || c.Digest == "" || podspec.EphemeralContainer(&c.Pod.Spec, c.Name) != nil {
		return ""
	}
	return c.Pod.Namespace
}

func (k *Keeper) runOf(c Container, at time.Time) volumename.Run {
	return volumename.Run{
		Service: c.Name, Workload: c.Pod.Labels[release.LabelService], Image: c.Image, Digest: c.Digest,
		Node: k.cfg.Node, At: at.UTC().Truncate(time.Millisecond),
	}
}

// Starting records the image of a container whose volumes are mounted. It returns an error, and the
// container must not start, if this node's disk still names another image for the service.
func (k *Keeper) Starting(ctx context.Context, c Container) error {
	k.mu.Lock()
	awaited := k.awaited
	k.mu.Unlock()
	if awaited && len(core.Claims(c.Pod)) > 0 {
		k.wake.Notify()
	}

	project := c.project()
	if k.cfg.Disk == nil || project == "" {
		return nil
	}

	value, _ := k.starting.LoadOrStore(project, new(sync.Mutex))
	mu := value.(*sync.Mutex)
	mu.Lock()
	defer mu.Unlock()

	run := k.runOf(c, k.cfg.Now())
	err := k.record(ctx, project, run, c.Restart)
	if err == nil {
		return nil
	}

	if recorded, found := k.runsOf(project).Of(run); found && !recorded.SameImage(run) {
		return fmt.Errorf("record the image of service %s: %w", c.Name, err)
	}
	k.log.Warn("cannot record the image of a service", "project", project, "service", c.Name, "err", err)
	return nil
}

// record makes run the record of its service. A new Pod with the recorded image still asks the leader,
// because it may belong to a later release.
func (k *Keeper) record(ctx context.Context, project string, run volumename.Run, restart bool) error {
	k.mu.Lock()
	loaded := k.projects != nil
	k.mu.Unlock()
	if !loaded {
		if err := k.onDisk(ctx, k.load); err != nil {
			return err
		}
	}

	before := k.runsOf(project)
	previous, _ := before.Of(run)
	if restart && previous.SameImage(run) {
		return nil
	}

	next := volumename.Project{Project: project, Origin: k.cfg.Origin(), Ran: volumename.Runs{run.Following(previous)}}
	next.Ran = before.Merge(k.askLeader(ctx, next))
	if recorded, _ := next.Ran.Of(run); !recorded.SameImage(run) {
		next.Ran = next.Ran.Merge(volumename.Runs{run.Following(recorded)})
	}
	if next.Ran.Equal(before) {
		return nil
	}
	return k.Store(ctx, next)
}

// askLeader reports a start, and returns the leader's record of the project, or nil.
func (k *Keeper) askLeader(ctx context.Context, started volumename.Project) volumename.Runs {
	leader := k.cfg.Leader()
	if leader == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	res, err := leader.RecordRuns(ctx, &skeinv1.RecordRunsRequest{Runs: namemsg.Project(started)})
	if err != nil {
		k.log.Debug("cannot report the image of a service", "project", started.Project, "err", err)
		return nil
	}
	return namemsg.ProjectOf(res.GetRuns()).Ran
}

// Store adds runs to the record of their project and to the names of its volumes, durably.
func (k *Keeper) Store(ctx context.Context, project volumename.Project) error {
	if k.cfg.Disk == nil {
		return nil
	}

	return k.onDisk(ctx, func() error {
		if err := errors.Join(k.load(), k.listDirectories()); err != nil {
			return err
		}
		if err := k.merge(project); err != nil {
			return err
		}

		// A volume that has reached its quota may have no room for its name, and must still start.
		if err := k.writeNames(project.Project); err != nil {
			k.wake.Notify() // the sync tries again, and logs the error
		}
		return nil
	})
}

// onDisk calls do with writing held. It returns after diskTimeout even if the disk hangs.
func (k *Keeper) onDisk(ctx context.Context, do func() error) error {
	ctx, cancel := context.WithTimeout(ctx, diskTimeout)
	defer cancel()

	unlock, err := k.lock(ctx)
	if err != nil {
		return err
	}

	done := make(chan error, 1)
	go func() {
		defer unlock()
		done <- do()
	}()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// load reads the records of projects, once. It ignores those of another cluster: they describe the data
// of unknown volumes, whose names have a copy. The caller holds writing.
func (k *Keeper) load() error {
	k.mu.Lock()
	loaded := k.projects != nil
	k.mu.Unlock()
	if loaded {
		return nil
	}

	if err := k.cfg.Disk.Present(); err != nil {
		return err
	}
	stored, err := volumename.ReadProjects(k.cfg.Dir)
	if err != nil {
		k.log.Warn("cannot read which images have run; the running ones are recorded again", "err", err)
	}

	projects := map[string]volumename.Project{}
	for _, project := range stored {
		if project.Cluster == k.cfg.Origin().Cluster {
			projects[project.Project] = project
		}
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.projects = projects
	return nil
}

func (k *Keeper) runsOf(project string) volumename.Runs {
	k.mu.Lock()
	defer k.mu.Unlock()

	return k.projects[project].Ran
}

// merge adds runs to the record of their project. The caller holds writing, and has called load.
func (k *Keeper) merge(project volumename.Project) error {
	before := k.runsOf(project.Project)
	project.Ran = before.Merge(project.Ran)
	if project.Ran.Equal(before) {
		return nil
	}

	project.Origin = k.cfg.Origin()
	if err := volumename.WriteProject(k.cfg.Dir, project); err != nil {
		return err
	}

	for _, dir := range k.directories {
		if k.names[dir.id].Project == project.Project {
			delete(k.named, dir.path)
		}
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.projects[project.Project] = project
	k.unreported = true
	k.wake.Notify()
	return nil
}

// forget deletes the record of a deleted project. The caller holds writing.
func (k *Keeper) forget(project string) error {
	if err := volumename.RemoveProject(k.cfg.Dir, project); err != nil {
		return err
	}
	k.starting.Delete(project)

	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.projects, project)
	return nil
}

// observeRunning records the running containers whose start has left no record, as after an upgrade. It
// also records an image that has outlived the rollout of its successor.
func (k *Keeper) observeRunning(ctx context.Context) error {
	if !k.podsChanged {
		return nil
	}
	containers, err := k.cfg.Running(ctx)
	if err != nil {
		return err
	}

	byProject := map[string]volumename.Runs{}
	for _, c := range containers {
		if project := c.project(); project != "" {
			byProject[project] = append(byProject[project], k.runOf(c, c.StartedAt))
		}
	}

	var errs []error
	anyWaits := false
	for project, running := range byProject {
		waits, err := k.observeProject(ctx, project, running)
		anyWaits = anyWaits || waits
		errs = append(errs, err)
	}

	err = errors.Join(errs...)
	k.podsChanged = anyWaits || err != nil
	return err
}

// observeProject is observeRunning for one project. running has an entry for each container. waits is
// true if a decision is not due yet.
func (k *Keeper) observeProject(ctx context.Context, project string, running volumename.Runs) (waits bool, _ error) {
	var unrecorded volumename.Runs
	for _, run := range running.Merge(nil) {
		recorded, found := k.runsOf(project).Of(run)
		stillRuns := slices.ContainsFunc(running, func(r volumename.Run) bool { return r.SameService(recorded) && r.SameImage(recorded) })

		switch {
		case !found:
			unrecorded = append(unrecorded, run)
		case stillRuns:
		case run.At.After(recorded.At): // an older release of skein has started it
			unrecorded = append(unrecorded, run)
		case recorded.Node != k.cfg.Node:
		case k.cfg.Now().Sub(recorded.At) < rolloutTime:
			waits = true
		default:
			run.At = k.cfg.Now().UTC().Truncate(time.Millisecond)
			if err := k.record(ctx, project, run, false); err != nil {
				return false, err
			}
		}
	}

	if len(unrecorded) == 0 {
		return waits, nil
	}
	return waits, k.Store(ctx, volumename.Project{Project: project, Ran: unrecorded})
}
