package imageupdate

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// An updatePlanner computes what the converter would produce for other digests.
type updatePlanner struct {
	*Converter
	h         *history.Copy
	in        plan.Input
	formulas  *autoupdate.Formulas
	requested map[string]string // see UpdateRequest.Digests

	desired map[string]map[string]string // the digests of each service
	changes map[string]bool              // by service
}

// planAll returns the updates of the services that change.
func (p *updatePlanner) planAll() (updates []release.DigestUpdate, _ error) {
	moves, err := p.chooseDigests()
	if err != nil || !moves {
		return nil, err
	}
	if err := p.checkJobsExist(); err != nil {
		return nil, err
	}

	for _, w := range p.in.Live.Workloads() {
		service := plan.ServiceOf(w)
		restarts := slices.ContainsFunc(p.formulas.RestartWith[service], func(other string) bool { return p.changes[other] })
		if !p.changes[service] && !restarts {
			continue
		}

		update := release.DigestUpdate{Workload: plan.RefOf(w), Digests: p.desired[service]}
		if job, ok := w.(*batchv1.Job); ok {
			err = p.replaceJob(&update, job)
		} else if restarts {
			update.RestartWith, err = p.restartWith(service)
		}
		if err != nil {
			return nil, err
		}
		updates = append(updates, update)
	}
	return updates, nil
}

// chooseDigests sets desired and changes. It reports whether any container gets another image.
func (p *updatePlanner) chooseDigests() (moves bool, _ error) {
	p.desired = map[string]map[string]string{}
	p.changes = map[string]bool{}
	afterUpdate := p.h.Head() != nil && p.h.Head().Origin == release.ByUpdate

	for _, w := range p.in.Live.Workloads() {
		service := plan.ServiceOf(w)
		if p.desired[service] != nil {
			return false, history.Refuse(applyhint.Run(p.h.Namespace), "service %s has more than one workload", service)
		}

		// A service that was rolled back still has the template that failed. After an update, that differs
		// from the running one only in its digests.
		seen := p.in.Seen[service]
		if seen.Health == plan.RolledBack && !afterUpdate {
			return false, RefuseRolledBack(p.h, w)
		}
		p.changes[service] = seen.Health == plan.RolledBack

		digests := map[string]string{}
		maps.Copy(digests, digestsOf(w))
		images := plan.ImagesOf(w)
		if seen.Health == plan.RolledBack {
			images = seen.Images
		}

		template, _ := object.PodTemplateOf(w)
		for _, container := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
			_, running, _ := strings.Cut(images[container.Name], "@")
			digest := cmp.Or(p.requested[podspec.FamiliarImage(container.Image)], running)
			if digest == "" || strings.Contains(container.Image, "@") {
				continue
			}

			digests[container.Image] = digest
			if digest != running {
				p.changes[service] = true
				moves = true
			}
		}
		p.desired[service] = digests
	}
	return moves, nil
}

func digestsOf(workload object.Object) map[string]string {
	template, _ := object.PodTemplateOf(workload)
	return object.DigestsByReference(template.Meta.Annotations)
}

// checkJobsExist refuses an update that would skip a migration, because its Job was deleted.
func (p *updatePlanner) checkJobsExist() error {
	isRequested := func(reference string) bool { return p.requested[podspec.FamiliarImage(reference)] != "" }
	for _, service := range slices.Sorted(maps.Keys(p.formulas.Jobs)) {
		if p.desired[service] == nil && slices.ContainsFunc(p.formulas.Jobs[service].References, isRequested) {
			return history.Refuse(applyhint.Run(p.h.Namespace), "service %s must run with the new image, but its Job does not exist", service)
		}
	}
	return nil
}

// restartWith returns the value of autoupdate.AnnotationRestartWith for a service.
func (p *updatePlanner) restartWith(service string) (string, error) {
	var versions []string
	for _, other := range p.formulas.RestartWith[service] {
		version, err := p.formulas.Templates[other].Hash(p.desired[other])
		if err != nil {
			return "", history.Refuse(applyhint.Run(p.h.Namespace), "%v", err)
		}
		versions = append(versions, version)
	}
	return autoupdate.Hash(versions), nil
}

// replaceJob names the Job that runs with the digests of an update.
func (p *updatePlanner) replaceJob(update *release.DigestUpdate, job *batchv1.Job) error {
	service := plan.ServiceOf(job)
	for _, ref := range plan.ConfigOf(job) { // a finished Job does not keep these from being deleted
		if _, exists := p.term.Store.Get(observe.KeyOf(job.Namespace, ref)); !exists {
			return history.Refuse(applyhint.Run(job.Namespace, "--pull", "--trial"),
				"service %s cannot run again, because %s/%s no longer exists", service, strings.ToLower(ref.Kind), ref.Name)
		}
	}

	formula := p.formulas.Jobs[service]
	data, err := p.replacedData(formula.Claims)
	if err != nil {
		return err
	}

	name := nextJobName(job, formula.Version, update.Digests, data)
	for p.hasJob(name) {
		name = autoupdate.RetryName(service, name)
	}
	update.Workload.Name = name
	update.Replaces = job.Name
	update.ReplacedData = data
	return nil
}

func (p *updatePlanner) hasJob(name string) bool {
	_, exists := p.term.Store.Get(state.Key{Kind: object.KindJob, Namespace: p.h.Namespace, Name: name})
	return exists
}

// nextJobName returns the name of a Job with other digests and data. If the formula is missing or is that
// of another version, as after a failed release, the name is one that no apply takes for its own Job.
func nextJobName(job *batchv1.Job, version autoupdate.Formula, digests map[string]string, data string) string {
	service := plan.ServiceOf(job)
	before, beforeErr := version.Hash(digestsOf(job))
	after, afterErr := version.Hash(digests)

	expected := autoupdate.NameForData(service, service+"-"+before, job.Annotations[autoupdate.AnnotationReplacedData])
	if beforeErr != nil || afterErr != nil || !slices.Contains(autoupdate.AttemptNames(service, expected), job.Name) {
		return service + "-" + autoupdate.Hash(job.Name, digests)
	}
	return autoupdate.NameForData(service, service+"-"+after, data)
}

// replacedData returns the value of autoupdate.AnnotationReplacedData for claims, which may be external.
func (p *updatePlanner) replacedData(claims []string) (string, error) {
	times := map[string]int64{}
	for _, claim := range claims {
		pv, err := p.live.VolumeOf(p.h.Namespace, claim)
		if err != nil {
			return "", err
		}
		if pv == nil {
			continue
		}

		obj, err := p.live.NewObserver(p.h.Namespace).Get(state.Key{Kind: object.KindVolumeState, Name: pv.Name})
		if err != nil {
			return "", err
		}
		if volume, ok := obj.(*storage.VolumeState); ok && !volume.DataReplaced.IsZero() {
			times[claim] = volume.DataReplaced.UnixMilli()
		}
	}
	return autoupdate.ReplacedData(times), nil
}
