// Package imageupdate derives a release that changes only the digests of images, and writes its objects.
package imageupdate

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Converter computes what converting a Compose file would produce for other digests.
type Converter struct {
	term      *controller.Term
	live      *observe.Cluster
	histories *history.Catalog
	writer    *write.Client
}

// New returns a Converter for one term.
func New(term *controller.Term, live *observe.Cluster, histories *history.Catalog, writer *write.Client) *Converter {
	return &Converter{term: term, live: live, histories: histories, writer: writer}
}

// A Result is an update that has passed its dry run.
type Result struct {
	Digests  []release.DigestUpdate
	Services []release.Service
	Trial    *skeinv1.TrialOptions
	Results  []store.Result
}

// Convert derives the update that moves familiar references to other digests, and does its dry run.
// It returns nil if the project has those digests.
func (c *Converter) Convert(ctx context.Context, h *history.Copy, by *release.Submitter, digests map[string]string) (*Result, error) {
	in, err := c.live.Input(h.Namespace)
	if err != nil {
		return nil, err
	}
	policy, formulas, err := updateRecords(in.Live)
	if err != nil {
		return nil, err
	}
	planner := &updatePlanner{Converter: c, h: h, in: in, formulas: formulas, requested: digests}
	updates, err := planner.planAll()
	if err != nil || len(updates) == 0 {
		return nil, err
	}
	if r := accepted.Partial(h.History); r != nil { // its migration could run under the earlier services
		hint := "to complete it with the newest images, " + applyhint.Run(h.Namespace, "--pull", "--trial")
		return nil, history.Refuse(hint, "%s was applied only in part", h.Label(r.Number))
	}

	out := &Result{Digests: updates, Services: recordedServices(h.Head(), policy, in.Live)}
	out.Trial = policy.Trial.Options()

	src := &Source{Converter: c, namespace: h.Namespace, updates: updates, earlier: in.Live}
	out.Results, err = src.dryRun(ctx, by)
	return out, err
}

// updateRecords decodes the objects that the converter adds to a project with updates.
func updateRecords(live plan.Objects) (*autoupdate.Policy, *autoupdate.Formulas, error) {
	config, ok := live.Find(release.Ref{Kind: object.KindConfigMap, Name: autoupdate.ObjectName}).(*corev1.ConfigMap)
	if !ok {
		return nil, nil, history.Refuse(`add "x-skein: {update: auto}" to its Compose file, and apply that`, "the project has no update policy")
	}
	policy, err := autoupdate.ParsePolicy(config.Data[autoupdate.PolicyKey])
	if err != nil {
		return nil, nil, history.Refuse(applyhint.Run(config.Namespace), "%v", err)
	}

	formulas := &autoupdate.Formulas{}
	secret, ok := live.Find(release.Ref{Kind: object.KindSecret, Name: autoupdate.ObjectName}).(*corev1.Secret)
	if ok && json.Unmarshal(secret.Data[autoupdate.FormulasKey], formulas) != nil {
		return nil, nil, history.Refuse(applyhint.Run(config.Namespace), "secret/%s is damaged", autoupdate.ObjectName)
	}
	return policy, formulas, nil
}

// IsRecord reports whether updateRecords reads an object.
func IsRecord(ref release.Ref) bool {
	isConfig := ref.Kind == object.KindConfigMap || ref.Kind == object.KindSecret
	return isConfig && ref.Name == autoupdate.ObjectName
}

// recordedServices describes the live workloads as the last apply did. head may be nil, and lists no
// services if it was found after a restore or an upgrade.
func recordedServices(head *release.Release, policy *autoupdate.Policy, live plan.Objects) (services []release.Service) {
	graph := plan.RecordedGraph(head, live)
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

// RefuseRolledBack refuses an update that would repeat the failed change of a workload.
func RefuseRolledBack(h *history.Copy, workload object.Object) error {
	hint := "apply a version that works"
	good := h.LastGood()
	byRelease := h.Head() != nil && h.Head().Outcome != release.Succeeded
	switch {
	case byRelease && good != nil:
		hint += `, or run "` + h.Command("undo", "--to-revision", strconv.FormatInt(good.Number, 10)) + `"`
	case object.KindOf(workload).Name == object.KindDeployment:
		// An undo would discard all changes since the last release, which may include the update policy.
		hint += `, or run "skein rollout abort deploy/` + workload.GetName() + " -n " + h.Namespace + `"`
	}
	return history.Refuse(hint, "the last change of service %s was rolled back", plan.ServiceOf(workload))
}
