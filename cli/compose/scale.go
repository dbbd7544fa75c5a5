package compose

import (
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
)

// scale overrides the number of replicas of services. Unknown service names are ignored here; the
// caller of Convert reports them.
func (c *converter) scale(replicas map[string]int) {
	for requested, count := range replicas {
		for name, s := range c.project.Services {
			if objectName(name) == objectName(requested) {
				s.SetScale(count)
				c.project.Services[name] = s
			}
		}
	}
}

// hasReplicas reports whether a service has several replicas and therefore needs a distinct host
// name for each. If the file sets no count, the service keeps the count from an earlier "apply
// --scale".
func (c *converter) hasReplicas(s types.ServiceConfig) bool {
	if setsReplicas(s) {
		return s.GetScale() > 1
	}
	return slices.Contains(c.claims.stored.Scaled, objectName(s.Name))
}

// setsReplicas reports whether the file or the command line gives the number of a service's replicas.
func setsReplicas(s types.ServiceConfig) bool {
	return s.Scale != nil || s.Deploy != nil && s.Deploy.Replicas != nil
}
