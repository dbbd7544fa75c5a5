package compose

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

const dataAnnotation = autoupdate.AnnotationReplacedData

// bindJobsToData adds the replacements of its data to the version of each Job. Restored data may lack
// the effects of a migration that has completed, so the migration must run again. A Job whose data
// has never been replaced keeps the name that earlier releases gave it.
func (c *converter) bindJobsToData() {
	for _, o := range c.out.Objects {
		if !o.IsJob() {
			continue
		}

		if data := c.replacedData(o); data != "" {
			metadata := nestedObject(o.Fields, "metadata")
			annotate(metadata, dataAnnotation, data)
			metadata["name"] = autoupdate.NameForData(o.App(), o.Name(), data)
		}
	}
}

// replacedData returns the value of dataAnnotation for a Job.
func (c *converter) replacedData(job Object) string {
	times := map[string]int64{}
	for _, claim := range c.claims.stored.Claims {
		if claim.Replaced != 0 && c.out.ReachesClaim(job, claim.Name) {
			times[claim.Name] = claim.Replaced
		}
	}
	return autoupdate.ReplacedData(times)
}

// ReachesClaim reports whether a workload or any of its direct and indirect dependencies mounts a
// claim.
func (m *Manifest) ReachesClaim(workload Object, claim string) bool {
	return slices.Contains(m.reachedClaims(workload), claim)
}

// reachedClaims returns the sorted claims for which ReachesClaim is true.
func (m *Manifest) reachedClaims(workload Object) (claims []string) {
	mounts := workload.Mounts()
	for _, service := range m.Graph().Upstream(workload.Service) {
		if dependency := m.Workload(service); dependency != nil {
			mounts = append(mounts, dependency.Mounts()...)
		}
	}

	for _, mount := range mounts {
		if claim, ok := strings.CutPrefix(mount, "persistentvolumeclaim/"); ok {
			claims = append(claims, claim)
		}
	}
	slices.Sort(claims)
	return slices.Compact(claims)
}

// SameData reports whether two Jobs are for the same data: none of it was replaced between them.
func (o Object) SameData(other Object) bool {
	data := func(job Object) any { return nestedObject(job.Fields, "metadata", "annotations")[dataAnnotation] }
	return data(o) == data(other)
}
