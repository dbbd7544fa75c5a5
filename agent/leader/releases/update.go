package releases

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/applyhint"
	"github.com/skein-dev/skein/internal/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An UpdateRequest moves image references of a project to other digests.
type UpdateRequest struct {
	Namespace string
	ID        string            // requests with the same ID submit only one release
	Digests   map[string]string // by familiar reference
	Preview   bool              // only return the plan or the refusal

	// These fields are set if a user requests the update. It then has that user's rights.
	User      string
	Submitter *release.Submitter
}

// SubmitUpdate submits a release that changes only digests. It runs as a trial if the project has data.
// The response has no plan if the project has those digests. The caller must not hold the turn.
func (c *Controller) SubmitUpdate(ctx context.Context, update UpdateRequest) (*skeinv1.SubmitReleaseResponse, error) {
	req := SubmitRequest{User: update.User, Submitter: update.Submitter}
	req.SubmitReleaseRequest = &skeinv1.SubmitReleaseRequest{
		Id: update.ID, Apply: &skeinv1.ApplyRequest{Namespace: update.Namespace, DryRun: update.Preview},
	}
	if update.Submitter == nil {
		req.Submitter = updateSubmitter()
		req.User = req.Submitter.Name
		req.Unattended = true
	}

	req.Check = func(ctx context.Context) (*Checked, error) { return c.checkUpdate(ctx, req, update.Digests) }
	resp, err := c.Submit(ctx, req)
	if errors.Is(err, errBusy) {
		return &skeinv1.SubmitReleaseResponse{HeldBy: "another release"}, nil
	}
	if errors.Is(err, errUpToDate) {
		return &skeinv1.SubmitReleaseResponse{}, nil
	}
	return resp, err
}

var (
	errBusy     = errors.New("another release is in progress")
	errUpToDate = errors.New("the project has these digests")
)

// checkUpdate derives an update from the live project and does its dry run. It adds the dependencies
// and the trial's settings to the message of req, because they must be read under the project's lock.
func (c *Controller) checkUpdate(ctx context.Context, req SubmitRequest, digests map[string]string) (*Checked, error) {
	h, err := c.read(object.ProjectHistoryKey(req.GetApply().GetNamespace()))
	switch {
	case err != nil:
		return nil, err
	case !req.GetApply().GetDryRun() && h.hasRequest(req.GetId()):
		return &Checked{}, nil
	case h.Run.Active(), h.Undo != nil, h.Trial.Active(): // the live objects may be of two versions
		return nil, errBusy
	}

	in, err := c.liveInput(h.Namespace)
	if err != nil {
		return nil, err
	}
	policy, formulas, err := updateRecords(in.Live)
	if err != nil {
		return nil, err
	}
	planner := &updatePlanner{Controller: c, h: h, in: in, formulas: formulas, requested: digests}
	updates, err := planner.planAll()
	if err != nil {
		return nil, err
	}
	if len(updates) == 0 {
		return nil, errUpToDate
	}

	checked := &Checked{updates: updates, services: recordedServices(h.Head(), policy, in.Live)}
	req.Dependencies = dependenciesOf(checked.services)
	req.Trial = &skeinv1.TrialOptions{SettleMs: policy.Trial.Settle.Milliseconds(), DeadlineMs: policy.Trial.Deadline.Milliseconds()}

	src := &updated{Controller: c, namespace: h.Namespace, updates: updates, earlier: in.Live}
	checked.Results, err = src.dryRun(ctx, req.Submitter)
	return checked, err
}

// updateRecords decodes the objects that the converter adds to a project with updates.
func updateRecords(live plan.Objects) (*autoupdate.Policy, *autoupdate.Formulas, error) {
	config, ok := live.Find(release.Ref{Kind: object.KindConfigMap, Name: autoupdate.ObjectName}).(*corev1.ConfigMap)
	if !ok {
		return nil, nil, refuse(`add "x-skein: {update: auto}" to its Compose file, and apply that`, "the project has no update policy")
	}
	policy, err := autoupdate.ParsePolicy(config.Data[autoupdate.PolicyKey])
	if err != nil {
		return nil, nil, refuse(applyhint.Run(config.Namespace), "%v", err)
	}

	formulas := &autoupdate.Formulas{}
	secret, ok := live.Find(release.Ref{Kind: object.KindSecret, Name: autoupdate.ObjectName}).(*corev1.Secret)
	if ok && json.Unmarshal(secret.Data[autoupdate.FormulasKey], formulas) != nil {
		return nil, nil, refuse(applyhint.Run(config.Namespace), "secret/%s is damaged", autoupdate.ObjectName)
	}
	return policy, formulas, nil
}

// isUpdateRecord reports whether updateRecords reads an object.
func isUpdateRecord(ref release.Ref) bool {
	isConfig := ref.Kind == object.KindConfigMap || ref.Kind == object.KindSecret
	return isConfig && ref.Name == autoupdate.ObjectName
}

// recordedServices describes the live workloads as the last apply did. head may be nil, and lists no
// services if it was found after a restore or an upgrade.
func recordedServices(head *release.Release, policy *autoupdate.Policy, live plan.Objects) (services []release.Service) {
	graph := recordedGraph(head, live)
	for _, name := range slices.Sorted(maps.Keys(graph)) {
		service := release.Service{Name: name, Needs: graph[name], Once: plan.RefOf(live.WorkloadOf(name)).Kind == object.KindJob}
		if recorded := head.Service(name); recorded != nil && head.Outcome == release.Succeeded {
			service.SetsReplicas = recorded.SetsReplicas
		} else if declared, ok := policy.Services[name]; ok {
			service.Needs = declared.Needs
			service.SetsReplicas = declared.SetsReplicas
		}
		services = append(services, service)
	}
	return services
}

// dependenciesOf is the inverse of graphOf.
func dependenciesOf(services []release.Service) (list []*skeinv1.ServiceDependency) {
	for _, service := range services {
		for _, e := range service.Needs {
			list = append(list, &skeinv1.ServiceDependency{
				Service: service.Name, On: e.On, Container: e.Container, Condition: string(e.Condition),
				Optional: e.Optional, TimeoutMs: e.Timeout.Milliseconds(), FromSidecar: e.FromSidecar,
			})
		}
	}
	return list
}
