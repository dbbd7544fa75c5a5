package dashboard

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/diagnose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	overviewEvents = 12
	// applicationPageSize is the number of applications in the overview. The filter finds the others.
	applicationPageSize = 200
)

type overview struct {
	Status       *diagnose.Overview // nil if the caller may not read it
	Problems     []*problem
	ProblemCount int // including the folded ones, but no effects
	Warnings     []note
	Notes        []note
	Tone         tone // of the problems; calm while Pods are merely starting
	Nodes        []*node
	Incident     *incident
	Projects     []projectRow
	Total        int // number of applications outside the projects
	Filter       string
	Matches      int
	Applications []*application // the first applications that match Filter
	Usage        *usageReport
	Events       *eventList
}

// status returns the data of "skein status", or nil if the caller may not read it.
func (s *server) status(ctx context.Context) (*diagnose.Overview, error) {
	resp, err := s.cluster.Status(ctx, &skeinv1.StatusRequest{Json: true})
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	status := &diagnose.Overview{}
	return status, json.Unmarshal(resp.GetJson(), status)
}

func (s *server) overviewPage(ctx context.Context, v *view) (any, error) {
	v.Title = "Overview"
	o := &overview{Filter: v.query.Get("q"), Usage: s.podUsage(ctx, v), Events: s.events(ctx, v, eventQuery{limit: overviewEvents, fold: true})}
	var err error
	if o.Status, err = s.status(ctx); err != nil {
		return nil, err
	}
	isNamespace := diagnose.NamespacesIn(s.store())
	if o.Status != nil {
		o.Problems, o.ProblemCount = groupProblems(o.Status.Problems, isNamespace)
		o.Warnings = foldNotes(o.Status.Warnings, isNamespace)
		o.Notes = foldNotes(o.Status.Notes, isNamespace)
		if o.Nodes, err = s.nodes(ctx, o.Status); err != nil {
			return nil, err
		}
	}
	all, err := s.applications(ctx, v.Namespace)
	if err != nil {
		return nil, err
	}
	projects, all, err := s.groupProjects(ctx, v, all, o.Status)
	if err != nil {
		return nil, err
	}
	o.Projects = projectRows(projects, isNamespace)
	o.Incident, err = s.lastIncident(ctx, v.Namespace)
	if err != nil {
		return nil, err
	}

	o.Tone = busy
	projectDown := len(o.Projects) > 0 && o.Projects[0].Health.Tone == bad
	applicationDown := len(all) > 0 && all[0].Tone == bad
	if projectDown || applicationDown || slices.ContainsFunc(o.Problems, func(p *problem) bool { return !p.Transient }) {
		o.Tone = bad
	}
	for _, a := range all {
		if a.matches(o.Filter) {
			a.Usage = o.Usage.sum(a.pods...)
			o.Applications = append(o.Applications, a)
		}
	}
	o.Total = len(all)
	o.Matches = len(o.Applications)
	o.Applications = o.Applications[:min(o.Matches, applicationPageSize)]
	return o, nil
}

func (a *application) matches(filter string) bool {
	words := slices.Concat([]string{a.Namespace + "/" + a.Name, a.Kind, a.State}, a.Images)
	for _, u := range a.URLs {
		words = append(words, u.Text)
	}
	return strings.Contains(strings.ToLower(strings.Join(words, " ")), strings.ToLower(filter))
}
