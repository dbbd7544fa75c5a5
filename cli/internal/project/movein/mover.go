package movein

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/signals/interrupt"
)

// steps are the effects of a move. Each can be repeated.
type steps interface {
	// Hold excludes other commands from the projects. It creates their namespaces.
	Hold(ctx context.Context, g *plan.Group) (release func(), _ error)
	// Put stores all records or none. It fails if one has changed since it was read.
	Put(ctx context.Context, records []*dockerproject.Project) error
	Get(ctx context.Context, namespace string) (*dockerproject.Project, error)
	Containers(ctx context.Context, project string) ([]dockerengine.Container, error)

	// Prepare gives the cluster all of a project except its workloads and data.
	Prepare(ctx context.Context, p *plan.Project) error
	TakeBaseline(ctx context.Context, p *plan.Project) error
	// Stop disables the restart policies of containers, and stops them.
	Stop(ctx context.Context, containers []dockerengine.Container) error
	// Transfer makes the node perform a step on the volumes in the stored records.
	Transfer(ctx context.Context, g *plan.Group, records []*dockerproject.Project, step dockerproject.Step) error
	// ImportLayers copies the containers' files outside their mounts. final means that they have stopped.
	ImportLayers(ctx context.Context, g *plan.Group, final bool) error
	// SaveOriginals stores the containers' configuration, and MakeInert then replaces them.
	SaveOriginals(ctx context.Context, records []*dockerproject.Project) error
	MakeInert(ctx context.Context, records []*dockerproject.Project)
	// Start applies prepared projects, and waits for their services.
	Start(ctx context.Context, projects []*plan.Project) error
	Judge(ctx context.Context, g *plan.Group) (dockerjournal.Verdict, error)
	// Mirror converts claims into mirrored volumes while their services run.
	Mirror(ctx context.Context, namespace string, claims []string) error
	HandBack(ctx context.Context, records []*dockerproject.Project, reason string) error
}

// A mover takes groups of projects through the phases of a move.
type mover struct {
	steps    steps
	out, log io.Writer // for results and for progress

	node, engineRoot string
	attempt          string // see dockerproject.Spec
}

// moveAll moves one group after the other. The failure of one does not affect the rest.
func (m *mover) moveAll(ctx context.Context, groups []*plan.Group) error {
	var failures []error
	for _, g := range groups {
		failures = append(failures, (&groupMove{mover: m, group: g}).run(ctx))
		if ctx.Err() != nil {
			break
		}
	}
	return clierr.Join(failures)
}

type groupMove struct {
	*mover
	group   *plan.Group
	records []*dockerproject.Project // in the order of the projects
}

func (m *groupMove) phase() dockerproject.Phase { return m.records[0].Phase }

func (m *groupMove) progress(format string) {
	fmt.Fprintln(m.log, textutil.Sanitize(fmt.Sprintf(format, m.group.Names())))
}

// noVerdictError reports that the check could not run. The projects may work, so they stay in skein.
type noVerdictError struct{ error }

func (m *groupMove) run(ctx context.Context) error {
	release, err := m.steps.Hold(ctx, m.group)
	if err != nil {
		return err
	}
	defer release()

	// This write fails if another command has changed the projects since the plan.
	m.records = m.initialRecords()
	if err := m.steps.Put(ctx, m.records); err != nil {
		return m.unfinished(ctx, err)
	}

	if m.group.FallsBack() {
		return m.fallBack(ctx, errors.New(m.records[0].Reason))
	}
	if m.phase() == dockerproject.InPreparing {
		if err := m.prepare(ctx); err != nil {
			return m.abandon(ctx, err)
		}
	}

	err = m.switchOver(ctx)
	if noVerdict, ok := errors.AsType[noVerdictError](err); ok {
		return m.unfinished(ctx, noVerdict.error)
	}
	if err != nil && ctx.Err() != nil {
		return m.unfinished(ctx, err)
	}
	if err != nil {
		return m.fallBack(ctx, err)
	}

	if err := m.steps.SaveOriginals(ctx, m.records); err != nil {
		return m.unfinished(ctx, err)
	}
	if err := m.enter(ctx, dockerproject.Moved); err != nil {
		return m.unfinished(ctx, err)
	}
	m.steps.MakeInert(ctx, m.records)
	m.printResult()
	return m.mirror(ctx)
}

// mirror converts the volumes that get mirrors. That follows the check, so that a fallback is a rename.
func (m *groupMove) mirror(ctx context.Context) error {
	var failures []error
	for _, r := range m.records {
		var claims []string
		for _, v := range r.Volumes {
			if v.Mirror {
				claims = append(claims, v.Claim)
			}
		}
		if len(claims) == 0 {
			continue
		}

		fmt.Fprintf(m.log, "Mirroring the volumes of %s while it runs\n", textutil.Sanitize(r.Name))
		if err := m.steps.Mirror(ctx, r.Namespace, claims); err != nil {
			f := summarize(ctx, err)
			f.Message = r.Name + " has moved, but its volumes may not be mirrored: " + f.Message
			f.Hint = `run "skein volume mirror ` + strings.Join(claims, " ") + " -n " + r.Namespace + `"`
			failures = append(failures, f)
		}
	}
	return clierr.Join(failures)
}

// initialRecords returns the records of an interrupted move, and otherwise new ones.
func (m *groupMove) initialRecords() (records []*dockerproject.Project) {
	for _, p := range m.group.Projects {
		r := &dockerproject.Project{Namespace: p.Namespace}
		if p.Record != nil {
			*r = *p.Record
		}
		records = append(records, r)
		if m.group.Phase == "" {
			r.Spec = dockerproject.Spec{
				Phase: dockerproject.InPreparing, Node: m.node, Name: p.Name, EngineRoot: m.engineRoot, Command: projectCommand(p.Name),
				Directory: p.Directory, Group: m.group.Namespaces(), Hosts: p.Hosts,
			}
			recordContainers(r, p)
		}
		if m.group.Phase == "" || m.group.Phase == dockerproject.InStopping {
			r.Attempt = m.attempt
			recordVolumes(r, p)
		}

		// The flags of a command that continues a move can replace these.
		r.Files = p.Files
		r.EnvFiles = p.EnvFiles
		r.Profiles = p.Profiles
	}
	return records
}

// recordVolumes names the new volumes before the node creates them, so that a step can be repeated.
func recordVolumes(r *dockerproject.Project, p *plan.Project) {
	r.Volumes = nil
	for _, v := range p.Imports {
		if v.Claim != "" {
			v.ID = "pvc-" + string(uuid.NewUUID())
		}
		r.Volumes = append(r.Volumes, v.Volume)
	}
}

func recordContainers(r *dockerproject.Project, p *plan.Project) {
	r.Containers = handover.RecordContainers(r, p.Containers)
	for i, c := range r.Containers {
		r.Containers[i].Unready = !c.Running || p.IsLeftStopped(c.Service)
	}
}

func (m *groupMove) enter(ctx context.Context, phase dockerproject.Phase) error {
	for _, r := range m.records {
		r.Phase = phase
	}
	return m.steps.Put(ctx, m.records)
}

// prepare does all that is possible while Docker serves.
func (m *groupMove) prepare(ctx context.Context) error {
	m.progress("Preparing %s while Docker serves")
	if err := m.prepareEach(ctx, m.group.Projects); err != nil {
		return err
	}
	if err := m.transfer(ctx, dockerproject.CopyAhead); err != nil {
		return err
	}
	if err := m.steps.ImportLayers(ctx, m.group, false); err != nil {
		return err
	}
	for _, p := range m.group.Projects {
		if err := m.steps.TakeBaseline(ctx, p); err != nil {
			return err
		}
	}

	for _, p := range m.group.Projects {
		containers, err := m.steps.Containers(ctx, p.Name)
		if err != nil {
			return err
		}
		sameState := func(a, b dockerengine.Container) bool { return a.ID == b.ID && a.State.Running == b.State.Running }
		if !slices.EqualFunc(containers, p.Containers, sameState) {
			return containersChanged(p)
		}
	}
	return nil
}

func (m *groupMove) transfer(ctx context.Context, step dockerproject.Step) error {
	return m.steps.Transfer(ctx, m.group, m.records, step)
}

func containersChanged(p *plan.Project) error {
	return clierr.Failed("run the command again", "the containers of %s have changed since the plan", p.Name)
}

func (m *groupMove) prepareEach(ctx context.Context, projects []*plan.Project) error {
	for _, p := range projects {
		if err := m.steps.Prepare(ctx, p); err != nil {
			return prefixed(p.Name, err)
		}
	}
	return nil
}

// switchOver continues from the stored phase until the projects have passed their check.
func (m *groupMove) switchOver(ctx context.Context) error {
	starting, err := m.projectsToStart()
	if err != nil {
		return err
	}
	if m.group.Phase != "" {
		if err := m.prepareEach(ctx, starting); err != nil {
			return err
		}
	}

	if m.phase() != dockerproject.InStarting {
		if err := m.stop(ctx); err != nil {
			return err
		}
		if err := m.importVolumes(ctx); err != nil {
			return err
		}
	}

	m.progress("Starting %s in skein")
	if err := m.steps.Start(ctx, starting); err != nil {
		f := summarize(ctx, err)
		f.Hint = "" // it names objects that the fallback deletes
		return f
	}
	return m.judge(ctx)
}

// projectsToStart fails if a project that does not run in skein yet has a problem.
func (m *groupMove) projectsToStart() (starting []*plan.Project, _ error) {
	for _, p := range m.group.Projects {
		hasStarted := m.phase() == dockerproject.InStarting && p.HasWorkloads()
		switch {
		case len(p.Problems) > 0 && !hasStarted:
			return nil, errors.New(p.Name + ": " + p.Problems[0].Text)
		case len(p.Problems) > 0: // the check decides
		case hasStarted && p.IsApplied(): // perhaps in a newer version, which the old images must not replace
		default:
			starting = append(starting, p)
		}
	}
	return starting, nil
}

// stop records the restart policies before it disables them.
func (m *groupMove) stop(ctx context.Context) error {
	if m.phase() == dockerproject.InImporting {
		return nil // the node keeps the containers stopped
	}

	var all []dockerengine.Container
	for i, p := range m.group.Projects {
		containers, err := m.steps.Containers(ctx, p.Name)
		if err != nil {
			return err
		}
		all = append(all, containers...)
		recordContainers(m.records[i], p)
	}
	if err := m.enter(ctx, dockerproject.InStopping); err != nil {
		return err
	}

	m.progress("Stopping %s in Docker")
	return m.steps.Stop(ctx, all)
}

// importVolumes takes the volumes, and gives the projects to skein. It never runs once skein has had them.
func (m *groupMove) importVolumes(ctx context.Context) error {
	if err := m.enter(ctx, dockerproject.InImporting); err != nil {
		return err
	}
	before, err := m.stoppedState(ctx)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(m.records, (*dockerproject.Project).HasLocalVolumes) {
		m.progress("Taking the volumes of %s")
	}
	if err := m.transfer(ctx, dockerproject.Take); err != nil {
		return err
	}
	if err := m.steps.ImportLayers(ctx, m.group, true); err != nil {
		return err
	}

	after, err := m.stoppedState(ctx)
	if err != nil {
		return err
	}
	if !slices.Equal(before, after) {
		return errStartedAgain
	}

	for _, r := range m.records {
		for i := range r.Volumes {
			r.Volumes[i].Imported = true
		}
	}
	return m.enter(ctx, dockerproject.InStarting)
}

var errStartedAgain = clierr.Failed(`disable the cron job or unit that runs "docker compose up"`, "Docker started a container again while skein took its volumes")

// stoppedState returns values that change if a container starts. It fails if one runs, or if
// Compose has replaced one, because the plan then has the wrong anonymous volumes.
func (m *groupMove) stoppedState(ctx context.Context) (state []string, _ error) {
	for _, p := range m.group.Projects {
		containers, err := m.steps.Containers(ctx, p.Name)
		if err != nil {
			return nil, err
		}
		for _, c := range containers {
			if c.State.Running {
				return nil, errStartedAgain
			}
			state = append(state, c.State.StartedAt)
		}
		if !slices.EqualFunc(containers, p.Containers, func(a, b dockerengine.Container) bool { return a.ID == b.ID }) {
			return nil, containersChanged(p)
		}
	}
	return state, nil
}

func (m *groupMove) judge(ctx context.Context) error {
	m.progress("Checking %s")
	verdict, err := m.steps.Judge(ctx, m.group)
	if err != nil {
		return noVerdictError{err}
	}

	for _, remark := range verdict.Remarks {
		fmt.Fprintf(m.log, "note: %s\n", textutil.Sanitize(remark))
	}
	if verdict.Passed {
		m.progress("The check of %s has passed")
		return nil
	}

	if len(verdict.Log) > 0 {
		fmt.Fprintf(m.log, "Last output of %s:\n  %s\n", textutil.Sanitize(verdict.Service), textutil.Sanitize(strings.Join(verdict.Log, "\n  ")))
	}
	return clierr.Failed(verdict.Hint, "%s: %s", verdict.Namespace, verdict.Reason)
}

// abandon ends a move that has not touched Docker.
func (m *groupMove) abandon(ctx context.Context, cause error) error {
	const timeout = 10 * time.Second
	cleanup, cancel := interrupt.Cleanup(ctx, timeout)
	defer cancel()

	f := summarize(ctx, cause)
	if err := m.transfer(cleanup, dockerproject.Release); err != nil {
		fmt.Fprintf(m.log, "note: cannot delete the copies of the volumes: %s\n", textutil.Sanitize(clierr.From(err).Message))
	}
	for _, r := range m.records {
		r.Reason = f.Message
	}
	if err := m.enter(cleanup, dockerproject.Returned); err != nil && f.Hint == "" {
		f.Hint = `to try again, run "` + projectCommand(m.group.Projects[0].Name) + `"`
	}

	f.Message += "; nothing was stopped, and Docker still has " + m.group.Names()
	return f
}

// fallBack gives the projects to Docker, with all that they have written in skein.
func (m *groupMove) fallBack(ctx context.Context, cause error) error {
	f := summarize(ctx, cause)
	fmt.Fprintf(m.log, "The move failed: %s\n", textutil.Sanitize(f.Message))
	m.progress("Giving %s back to Docker")

	// A write that has failed may have been committed.
	for i, p := range m.group.Projects {
		stored, err := m.steps.Get(ctx, p.Namespace)
		if err != nil {
			return m.unfinished(ctx, err)
		}
		if stored == nil || !stored.Phase.Inward() {
			return clierr.Failed(`run "skein status"`, "another command has changed %s meanwhile", p.Name)
		}
		m.records[i] = stored
	}
	err := m.steps.HandBack(ctx, m.records, f.Message)
	if ended, ok := errors.AsType[handover.FallbackError](err); ok {
		return ended.Failure
	}
	if err != nil {
		return m.unfinished(ctx, err)
	}

	verb := "has"
	if slices.ContainsFunc(m.group.Projects, (*plan.Project).Runs) {
		verb = "runs"
	}
	f.Message = fmt.Sprintf("Docker %s %s again, with the newest data, because the move failed: %s", verb, m.group.Names(), f.Message)
	f.Code = clierr.ExitRolledBack
	return f
}

// unfinished returns the error for a move that the same command must continue.
func (m *groupMove) unfinished(ctx context.Context, cause error) error {
	f := summarize(ctx, cause)
	f.Message += "; the move of " + m.group.Names() + " is not finished"
	if m.phase() != dockerproject.InPreparing && m.phase() != dockerproject.Moved {
		f.Message += ", and the services may be down"
	}
	f.Hint = `to continue, run "` + projectCommand(m.group.Projects[0].Name) + `"`
	return f
}

// summarize returns err as one failure.
func summarize(ctx context.Context, err error) *clierr.Failure {
	if ctx.Err() != nil {
		return &clierr.Failure{Message: "interrupted", Code: clierr.ExitCanceled}
	}

	out := &clierr.Failure{Code: clierr.ExitFailed}
	var messages []string
	for _, one := range clierr.Flatten(err) {
		f := clierr.From(one)
		messages = append(messages, causeOf(f))
		if out.Hint == "" {
			out.Hint = f.Hint
		}
	}
	out.Message = strings.Join(messages, "; ")
	return out
}

// causeOf returns the message of an inner apply without its outcome, which is not that of the move.
func causeOf(f *clierr.Failure) string { return strings.TrimSuffix(f.Message, "; nothing was changed") }

// prefixed adds a subject to the first message of err.
func prefixed(subject string, err error) error {
	all := clierr.Flatten(err)
	f := *clierr.From(all[0])
	f.Message = subject + ": " + f.Message
	return clierr.Join(append([]error{&f}, all[1:]...))
}

func (m *groupMove) printResult() {
	for _, p := range m.group.Projects {
		text := fmt.Sprintf(`%s runs in skein; "skein down --to-docker -p %s" moves it back`, p.Name, p.Namespace)
		if command := applyCommand(p.Source); command != "" {
			text += `; to change it, run "` + command + `"`
		}
		fmt.Fprintln(m.out, textutil.Sanitize(text))
		if len(p.Problems) > 0 {
			fmt.Fprintf(m.log, "note: %s runs as it was started before the interruption; later changes of its files are not applied\n", textutil.Sanitize(p.Name))
		}
	}
}
