package releases

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/imageupdate"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	"github.com/skein-dev/skein/internal/project/depgraph"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxEdges limits the dependencies of a project, which are stored with each release.
const maxEdges = 2000

// A draft is an apply that has been planned, but not stored.
type draft struct {
	plan.Input
	run              *release.Run
	services         []release.Service
	isRelease        bool
	trial            *release.Trial   // nil for an ordinary release
	unisolated       bool             // as requested
	allowsNoSnapshot bool             // likewise
	previous         *release.Release // may be nil
	// These fields change the objects that only record the inputs of an apply.
	recordWrites, recordDeletes []release.Change
}

// draftApply compares a request with the live project.
func (c *Controller) draftApply(h *history.Copy, req checkedRequest) (_ *draft, err error) {
	d := &draft{services: req.services, unisolated: req.GetTrial().GetUnisolated(), allowsNoSnapshot: req.GetAllowNoSnapshot(), previous: h.Head()}
	d.Input, err = c.live.Input(h.Namespace)
	if err != nil {
		return nil, err
	}

	graph, err := graphOf(req.GetDependencies())
	if err != nil {
		return nil, err
	}
	d.Dependencies = graph
	d.Unordered = req.GetUnordered() && req.GetTrial() == nil

	if err := c.addResults(d, req); err != nil {
		return nil, err
	}
	if err := d.addFiles(req.GetFiles()); err != nil {
		return nil, err
	}

	for i := range req.Manifests {
		if m := &req.Manifests[i]; m.Kind.PodTemplate != nil {
			name := plan.ServiceOf(m.Object)
			d.services = append(d.services, release.Service{
				Name: name, Needs: graph[name], Once: m.Kind.Name == object.KindJob, SetsReplicas: m.SetsReplicas(),
			})
		}
	}

	d.Held = h.Hold != nil
	d.Stopped = h.Hold.Is(release.HoldStopped)
	d.run = plan.Compile(d.Input)
	if req.GetOneOff() {
		return d, nil
	}
	if err := d.checkHeldImages(h.History); err != nil {
		return nil, err
	}
	if req.Restricted { // only the changes of objects have been authorized
		d.isRelease = plan.Changes(d.run) || history.HasOpenWork(h)
		return d, nil
	}

	d.run.Updates = req.updates
	d.isRelease = plan.Changes(d.run) || d.changesDependencies(h.Head()) || history.HasOpenWork(h) || d.keepsObsolete(h.Run)
	if d.isRelease && req.GetTrial() != nil && !d.Held {
		d.trial, err = c.planTrial(h, req, d)
		if err != nil {
			return nil, err
		}
	}
	if d.trial != nil {
		if err := d.coverProject(h); err != nil {
			return nil, err
		}
	}
	if d.trial == nil && c.inspects() && d.needsReview(h, req) {
		d.run.Review = newReview(req.GetTrial(), d.Input)
	}
	d.isRelease = d.isRelease || d.resumesUpdates(h, c.isUntriable(h.Namespace))
	if req.Unattended {
		plan.KeepExited(d.run)
		return d, checkUnattended(h, d)
	}
	return d, nil
}

// needsReview reports whether a release without a trial gets a trial's checks. Those need a running version
// to compare with.
func (d *draft) needsReview(h *history.Copy, req checkedRequest) bool {
	if len(req.updates) > 0 {
		return true
	}
	isRunning := len(d.Live.Workloads()) > 0 && h.Undo == nil && !h.Trial.Active() && !d.Held
	return d.isRelease && req.GetTrial() != nil && isRunning
}

// resumesUpdates reports whether a draft without changes shows that a partly applied project matches one
// Compose file again, or that its user wants another trial. Only a release can record that.
func (d *draft) resumesUpdates(h *history.Copy, untriable bool) bool {
	hasPolicy := d.Desired.Find(release.Ref{Kind: object.KindConfigMap, Name: autoupdate.ObjectName}) != nil
	suspended := untriable || accepted.Partial(h.History) != nil
	if !hasPolicy || h.Run.Active() || !suspended {
		return false
	}
	return !slices.ContainsFunc(d.services, func(s release.Service) bool { return d.Seen[s.Name].Health != plan.Healthy })
}

// isUntriable returns release.Updates.Untriable. The update controller reports a row that cannot be decoded.
func (c *Controller) isUntriable(namespace string) bool {
	row, exists := c.term.Store.Get(object.UpdatesKey(namespace))
	if !exists {
		return false
	}
	updates, err := object.Decode[release.Updates](row)
	return err == nil && updates.Untriable
}

// keepsObsolete reports whether a run, which may be nil, may still delete a desired object.
func (d *draft) keepsObsolete(run *release.Run) bool {
	return run != nil && run.Halt == nil && slices.ContainsFunc(run.Cleanup, func(change release.Change) bool { return d.Desired.Find(change.Ref) != nil })
}

func graphOf(list []*skeinv1.ServiceDependency) (depgraph.Graph, error) {
	if len(list) > maxEdges {
		return nil, history.Refuse("split the project", "the project has %d dependencies, and the limit is %d", len(list), maxEdges)
	}

	graph := depgraph.Graph{}
	for _, d := range list {
		condition := depgraph.Condition(d.GetCondition())
		known := slices.Contains([]depgraph.Condition{depgraph.Started, depgraph.Healthy, depgraph.Completed}, condition)
		if !known || max(len(d.GetOn()), len(d.GetContainer())) > maxName {
			return nil, history.Refuse("", "service %q has an invalid dependency", kind.ClipTo(d.GetService(), maxName))
		}

		graph[d.GetService()] = append(graph[d.GetService()], depgraph.Edge{
			On: d.GetOn(), Container: d.GetContainer(), Condition: condition, Optional: d.GetOptional(),
			Timeout: time.Duration(d.GetTimeoutMs()) * time.Millisecond, FromSidecar: d.GetFromSidecar(),
		})
	}
	return graph, nil
}

// addResults adds the objects of a request's dry run to a draft.
func (c *Controller) addResults(d *draft, req checkedRequest) error {
	for i := range req.Results {
		result := &req.Results[i]
		change := release.Change{Ref: observe.RefOf(result.Key), Action: result.Action}

		if result.Action == store.Pruned {
			if err := c.addRemoval(d, result.Key, req.GetPrune()); err != nil {
				return err
			}
			continue
		}

		d.Desired = append(d.Desired, result.Object)
		switch {
		case result.Action == manifest.Unchanged:
		case plan.IsRecord(result.Object), imageupdate.IsRecord(change.Ref):
			d.recordWrites = append(d.recordWrites, change)
		default:
			d.Writes = append(d.Writes, change)
		}
	}
	return nil
}

func (c *Controller) addRemoval(d *draft, key state.Key, prune bool) error {
	row, exists := c.term.Store.Get(key)
	if !exists {
		return nil
	}

	obj, err := object.DecodeAny(row)
	if err != nil {
		return err
	}
	if d.Live.Find(observe.RefOf(key)) == nil {
		d.Live = append(d.Live, obj) // it is of a kind that no Compose file produces
	}

	change := release.Change{Ref: observe.RefOf(key), Action: store.Deleted, UID: row.UID}
	if imageupdate.IsRecord(change.Ref) {
		d.recordDeletes = append(d.recordDeletes, change)
		return nil
	}

	isOrphan := d.Desired.WorkloadOf(plan.ServiceOf(obj)) == nil
	routes := key.Kind == object.KindService || key.Kind == object.KindIngress
	pruned := prune || key.Kind == object.KindJob
	if pruned && isOrphan && !routes {
		change.Action = store.Pruned
	}
	d.Deletes = append(d.Deletes, change)
	return nil
}

func (d *draft) addFiles(list []*skeinv1.LocalFiles) error {
	for _, files := range list {
		claim := d.Desired.Find(release.Ref{Kind: object.KindPersistentVolumeClaim, Name: files.GetClaim()})
		repeated := slices.ContainsFunc(d.Files, func(f release.File) bool { return f.Claim == files.GetClaim() })
		if claim == nil || repeated {
			return history.Refuse("", "the local files for %q need a claim of their own in the release", kind.ClipTo(files.GetClaim(), maxName))
		}

		if !files.GetRecordOnly() {
			d.Files = append(d.Files, plan.FileOf(claim))
		}
	}
	return nil
}

// changesDependencies reports whether a service has other conditions than in a release, which may be nil.
func (d *draft) changesDependencies(current *release.Release) bool {
	return slices.ContainsFunc(d.services, func(desired release.Service) bool {
		recorded := current.Service(desired.Name)
		return recorded != nil && current.Outcome == release.Succeeded && !slices.Equal(recorded.Needs, desired.Needs)
	})
}

// describe returns the effects of a draft, or nil if it has none.
func (c *Controller) describe(namespace string, d *draft) (*skeinv1.ReleasePlan, error) {
	if !d.isRelease {
		return nil, nil
	}

	out := plan.Describe(d.run, d.Live)
	out.Unisolated = d.unisolated
	if d.trial != nil {
		out.Trial = true
		out.Rehearsed = d.trial.Overlay.Names()
	}
	mounts := object.MountsOf(c.term.Store, d.Live...)
	out.ForeignData = mounts.WritableHostPaths()

	for _, claim := range mounts.WritableClaims() {
		pv, err := c.live.VolumeOf(namespace, claim)
		file := d.run.File(claim)

		switch {
		case err != nil:
			return nil, err
		case pv == nil:
		case !storage.IsManaged(pv):
			out.ForeignData = append(out.ForeignData, claim)
		case storage.OwnershipOf(pv).Mirrored && d.Held: // no snapshot is taken
		case storage.OwnershipOf(pv).Mirrored:
			out.SavedClaims = append(out.SavedClaims, claim)
		case file == nil || !file.Single:
			out.UnsavedClaims = append(out.UnsavedClaims, claim)
		}
	}
	return out, c.describeDirectories(namespace, d, out)
}

// CheckScope refuses the objects that cannot be part of the project in a namespace.
func CheckScope(namespace string, list []manifest.Manifest, remove []state.Key) error {
	services := map[string]bool{}
	for i := range list {
		m := &list[i]
		key := m.Key()
		isOwnNamespace := key == state.Key{Kind: object.KindNamespace, Name: namespace}
		isOwnPlacement := key == object.PlacementKey(namespace) // a dry run needs it; the client stores it first
		if isOwnNamespace || isOwnPlacement || key.Kind == object.KindPersistentVolume {
			continue
		}
		if key.Namespace != namespace || !slices.Contains(observe.ProjectKinds, key.Kind) {
			return history.Refuse("apply it separately", "%s cannot be part of project %s", key, namespace)
		}
		if m.Kind.PodTemplate == nil {
			continue
		}

		service := plan.ServiceOf(m.Object)
		if service == "" || services[service] {
			return history.Refuse("", "%s needs an app label of its own", key)
		}
		services[service] = true
	}

	for _, key := range remove {
		if key.Namespace != namespace {
			return history.Refuse("delete it separately", "%s is not part of project %s", key, namespace)
		}
	}
	return nil
}
