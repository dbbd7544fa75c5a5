package dashboard

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// risksMaxAge is how long a page reuses the prediction of failures.
const risksMaxAge = 5 * time.Second

// A fact is one short answer about a project.
type fact struct {
	Text string
	Tone tone
	Why  string
}

// A project is the applications of one Compose file.
type project struct {
	Name     string
	Preview  bool
	Services []*application // those with problems first
	URLs     []address
	Version  string // of the service that visitors reach
	Release  int64  // 0 if none is recorded
	Reverted bool   // that release was rolled back
	Health   fact
	Survives fact
	Backup   fact
	Update   fact

	history *release.History
}

func (p *project) Link() string { return projectLink(p.Name) }

func projectLink(namespace string) string { return link("project", "ns", namespace) }

// inProject reports whether an application is shown as part of a Compose project. Releases are visible
// to those who may list Deployments.
func (s *server) inProject(ctx context.Context, a *application) bool {
	if a.obj.GetLabels()[release.LabelProject] != a.Namespace || !s.mayList(ctx, object.KindDeployment, a.Namespace) {
		return false
	}

	// A manifest may have the same label.
	_, hasReleases := s.store().Get(object.ProjectHistoryKey(a.Namespace))
	return hasReleases || object.KindOf(a.obj).PodTemplate(a.obj).Meta.Annotations[podspec.AnnotationNetworks] != ""
}

// groupProjects separates the projects from the other applications. status may be nil.
func (s *server) groupProjects(ctx context.Context, v *view, all []*application, status *diagnose.Overview) (projects []*project, others []*application, _ error) {
	byName := map[string]*project{}
	for _, a := range all {
		if !s.inProject(ctx, a) {
			others = append(others, a)
			continue
		}
		if byName[a.Namespace] == nil {
			byName[a.Namespace] = &project{Name: a.Namespace}
			projects = append(projects, byName[a.Namespace])
		}
		byName[a.Namespace].Services = append(byName[a.Namespace].Services, a)
	}

	for _, row := range s.store().List(release.KindHistory, v.Namespace, "") {
		name := row.Key.Namespace
		if row.Key == object.ProjectHistoryKey(name) && byName[name] == nil && s.hasKeptVolumes(ctx, name) {
			projects = append(projects, &project{Name: name})
		}
	}

	for _, p := range projects {
		if err := s.describeProject(ctx, v, p, status); err != nil {
			return nil, nil, err
		}
	}
	slices.SortFunc(projects, func(a, b *project) int {
		return cmp.Or(cmp.Compare(b.Health.Tone.rank(), a.Health.Tone.rank()), cmp.Compare(a.Name, b.Name))
	})
	return projects, others, nil
}

// hasKeptVolumes reports whether the caller may see that a project without services has left volumes. Those
// of a project that has returned to Docker are out of date, and do not count.
func (s *server) hasKeptVolumes(ctx context.Context, name string) bool {
	docker, _ := object.DockerProjectOf(s.store(), name) // status reports the error
	returned := docker != nil && docker.Phase == dockerproject.Returned
	return !returned && s.mayList(ctx, object.KindDeployment, name) && len(s.claimNames(ctx, name)) > 0
}

// describeProject fills in a project that has its name and its services.
func (s *server) describeProject(ctx context.Context, v *view, p *project, status *diagnose.Overview) (err error) {
	p.history, err = object.ReadHistory(s.store(), object.ProjectHistoryKey(p.Name))
	if err != nil {
		return err
	}
	updates, err := updatestatus.Read(s.store(), p.Name)
	if err != nil {
		return err
	}
	data, err := s.dataOf(ctx, p)
	if err != nil {
		return err
	}

	if head := p.history.Head(); head != nil {
		p.Release = head.Number
		p.Reverted = head.Outcome == release.RolledBack
	}
	_, p.Preview = s.store().Get(object.ProjectCopyKey(p.Name))
	p.addAddresses()
	p.Health = p.health(status, s.now())
	p.Survives = s.survival(ctx, v, p, data)
	p.Update = availableUpdate(updates)
	p.Backup, err = s.backupFact(p, data)
	return err
}

// addAddresses sets the addresses, URLs first, and the version of the service with the first one.
func (p *project) addAddresses() {
	rank := func(a *application) int {
		switch {
		case len(a.URLs) == 0:
			return 2
		case a.URLs[0].URL == "":
			return 1
		}
		return 0
	}
	services := slices.SortedFunc(slices.Values(p.Services), func(a, b *application) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Name, b.Name))
	})

	for _, a := range services {
		p.Version = cmp.Or(p.Version, a.Version())
		p.URLs = append(p.URLs, a.URLs...)
	}
}

// health returns the state of the project's release, or else that of its worst service.
func (p *project) health(status *diagnose.Overview, now time.Time) fact {
	h := p.history
	switch {
	case updatestatus.Overdue(h.Trial, now):
		return fact{"Closed", bad, h.Trial.Activity()}
	case h.Trial.In(release.TrialRepeating):
		return fact{"Updating", busy, h.Trial.Activity()}
	case h.Trial.Undecided():
		return fact{"On trial", busy, h.Trial.Activity()}
	case h.Trial.Active():
		return fact{"Undoing", busy, h.Trial.Activity()}
	case h.Undo != nil && h.Undo.Stuck():
		return fact{"Stuck", bad, h.Undo.Step()}
	case h.Undo != nil:
		return fact{"Undoing", busy, h.Undo.Step()}
	case h.Run.Active():
		return fact{"Updating", busy, h.Activity()}
	case len(p.Services) == 0:
		return fact{Text: "Stopped", Tone: neutral}
	case p.Services[0].Tone.rank() > 0:
		return p.Services[0].asFact()
	}

	for _, problem := range cmp.Or(status, &diagnose.Overview{}).Problems {
		if problem.Namespace == p.Name && !problem.Transient {
			return fact{"Degraded", warning, problem.Summary}
		}
	}
	for _, a := range p.Services {
		if hasRevisions(a.Kind) && a.Tone != good {
			return a.asFact()
		}
	}
	return fact{Text: "Healthy", Tone: good}
}

func (a *application) asFact() fact { return fact{a.State, a.Tone, "service " + a.Name} }

func (p *project) workloads() (workloads []object.Object) {
	for _, a := range p.Services {
		workloads = append(workloads, a.obj)
	}
	return workloads
}

// dataOf returns the volumes to which a project has written. Without services, any of its claims may be one.
func (s *server) dataOf(ctx context.Context, p *project) (data []*object.BackupMember, _ error) {
	claims := object.MountsOf(s.store(), p.workloads()...).WritableClaims()
	if len(p.Services) == 0 {
		claims = s.claimNames(ctx, p.Name)
	}

	for _, claim := range claims {
		m, err := object.BackupMemberOf(s.store(), p.Name, claim)
		if err != nil {
			return nil, err
		}
		if m != nil && m.HasData() {
			data = append(data, m)
		}
	}
	return data, nil
}

type prediction struct {
	risks map[string]*skeinv1.CheckSurvivalResponse
	err   error
}

// survival reports whether a project would return by itself after the loss of any one server.
func (s *server) survival(ctx context.Context, v *view, p *project, data []*object.BackupMember) fact {
	if len(p.Services) == 0 {
		return fact{}
	}
	if len(s.store().List(object.KindNode, "", "")) < storage.MinMirrorNodes {
		return fact{"No", neutral, "that needs three servers"}
	}

	predicted := cached(v, "risks", risksMaxAge, func() *prediction {
		risks, err := s.Risks(ctx)
		return &prediction{risks, err}
	})
	if predicted != nil && errors.Is(predicted.err, neglect.ErrDegraded) {
		return fact{"Unknown", warning, neglect.ErrDegraded.Error()}
	}
	if predicted == nil || predicted.err != nil || p.Preview {
		return fact{}
	}
	if risk := predicted.risks[p.Name]; risk != nil {
		no := fact{Text: "No", Tone: warning}
		if s.readsStatus(ctx) { // the reason may name other namespaces
			no.Why = risk.GetSummary()
		}
		return no
	}

	for _, m := range data { // the prediction assumes that all mirrors catch up
		if mirror := s.Backend.MirrorOf(m.Volume); mirror != nil && mirror.Current < 2 {
			return fact{"Not now", warning, "the mirror of " + m.Claim.Name + " is not in sync"}
		}
	}
	return fact{Text: "Yes", Tone: good}
}

func (s *server) readsStatus(ctx context.Context) bool {
	return s.Backend.Allowed(ctx, authz.Action("get", authz.APIGroup, authz.ResourceStatus))
}

// oldBackup is the age from which a backup is shown as a warning.
const oldBackup = 8 * 24 * time.Hour

// lastBackup returns the age of the volume whose last backup is the oldest, and any problem of a backup.
func lastBackup(data []*object.BackupMember, now time.Time) fact {
	if len(data) == 0 {
		return fact{Text: "No volumes", Tone: neutral}
	}

	var age time.Duration
	var problem string
	for _, m := range data {
		if m.Status.At.IsZero() && m.Status.ClusterAt.IsZero() {
			return fact{Text: "None", Tone: warning}
		}
		age = max(age, min(now.Sub(m.Status.At), now.Sub(m.Status.ClusterAt)))
		problem = cmp.Or(problem, backupProblem(m))
	}
	if age >= oldBackup || problem != "" {
		return fact{ago(age), warning, problem}
	}
	return fact{Text: ago(age), Tone: good}
}

func backupProblem(m *object.BackupMember) string {
	if _, problem := m.Status.State(); problem != "" {
		return m.Claim.Name + ": " + problem
	}

	hasDamagedData := m.Status.DamagedData
	if m.Status.ClusterAt.After(m.Status.At) {
		hasDamagedData = m.Status.ClusterDamagedData
	}
	if hasDamagedData {
		return "the backup of " + m.Claim.Name + " has damaged files"
	}
	return ""
}

func availableUpdate(updates *release.Updates) fact {
	out := fact{Text: "Not checked", Tone: neutral}
	for i := range updates.Tags {
		tag := &updates.Tags[i]
		switch {
		case tag.Available != nil && tag.Available.State == release.CandidateRejected:
			out = fact{"Skipped", warning, shortImage(tag.Reference) + ": " + tag.Available.Reason}
		case tag.Available != nil:
			return fact{"Available", busy, shortImage(tag.Reference) + " " + updatestatus.Outlook(tag.Available)}
		case tag.Error != "":
			out = fact{"Check failed", warning, shortImage(tag.Reference)}
		case !tag.Succeeded.IsZero() && out.Tone == neutral:
			out = fact{Text: "Up to date", Tone: good}
		}
	}
	return out
}
