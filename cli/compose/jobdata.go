package compose

import (
	"maps"
	"slices"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

const dataAnnotation = autoupdate.AnnotationReplacedData

// bindJobsToData adds the replacements of its data to the version of each Job. Restored data may lack
// the effects of a migration that has completed, so the migration must run again. A Job whose data
// has never been replaced keeps the name that earlier releases gave it.
func (c *converter) bindJobsToData() {
	for _, job := range c.workloads() {
		if job.kind() != "Job" {
			continue
		}

		if data := c.replacedData(job); data != "" {
			annotate(job, dataAnnotation, data)
			job.SetName(autoupdate.NameForData(job.app(), job.GetName(), data))
		}
	}
}

// replacedData returns the value of dataAnnotation for a Job.
func (c *converter) replacedData(job *draft) string {
	reached := c.reachedClaims(job)
	times := map[string]int64{}
	for _, claim := range c.claims.stored.Claims {
		if claim.Replaced != 0 && slices.Contains(reached, claim.Name) {
			times[claim.Name] = claim.Replaced
		}
	}
	return autoupdate.ReplacedData(times)
}

// ReachesClaim reports whether a workload or any of its direct and indirect dependencies mounts a
// claim.
func (m *Manifest) ReachesClaim(workload Object, claim string) bool {
	mounts := workload.Mounts()
	for _, service := range m.Graph().Upstream(workload.Service) {
		if dependency := m.Workload(service); dependency != nil {
			mounts = append(mounts, dependency.Mounts()...)
		}
	}
	return slices.Contains(mounts, "persistentvolumeclaim/"+claim)
}

// reachedClaims returns the sorted claims for which Manifest.ReachesClaim will be true.
func (c *converter) reachedClaims(workload *draft) (claims []string) {
	for _, service := range append(c.out.Graph().Upstream(workload.service), workload.service) {
		claims = slices.AppendSeq(claims, maps.Values(claimsByVolume(&c.workloadOf(service).template.Spec)))
	}
	slices.Sort(claims)
	return slices.Compact(claims)
}

// SameData reports whether two Jobs are for the same data: none of it was replaced between them.
func (o Object) SameData(other Object) bool {
	data := func(job Object) any { return nestedObject(job.Fields, "metadata", "annotations")[dataAnnotation] }
	return data(o) == data(other)
}
