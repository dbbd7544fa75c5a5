package compose

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/project/composenet"
)

// OrphanSelector returns a label selector for the objects that may be pruned once they are removed
// from the files. It never matches claims or the services of inactive profiles.
func (m *Manifest) OrphanSelector() string {
	selector := PartOf + "=" + m.Project + "," + Component + "!=" + Data
	if len(m.disabled) > 0 { // require an app label: a ConfigMap or Secret may belong to them
		selector += ",app,app notin (" + strings.Join(m.disabled, ",") + ")"
	}
	return selector
}

// LeftoverSelector returns a label selector for objects that the active services may no longer
// need. It matches all of the project's objects except claims, objects of the services in orphans,
// and objects of services in inactive profiles.
func (m *Manifest) LeftoverSelector(orphans []string) string {
	selector := PartOf + "=" + m.Project + "," + Component + "!=" + Data
	if others := append(slices.Clone(orphans), m.disabled...); len(others) > 0 {
		selector += ",app notin (" + strings.Join(others, ",") + ")"
	}
	return selector
}

// HasActive reports whether the files define the service in an active profile.
func (m *Manifest) HasActive(service string) bool { return slices.Contains(m.services, service) }

// Defines reports whether the files define the service in any profile.
func (m *Manifest) Defines(service string) bool {
	return m.HasActive(service) || slices.Contains(m.disabled, service)
}

// BelongsToService reports whether an object has a name that the converter generates for the
// workload, Services, Ingresses or NetworkPolicies of an active service.
func (m *Manifest) BelongsToService(kind, name string) bool {
	switch kind {
	case "deployment", "daemonset", "cronjob":
		return m.HasActive(name)
	case "service":
		return m.HasActive(name) || m.HasActive(workloadOfService(name))
	case "ingress":
		service, _, _ := strings.Cut(name, ".")
		return m.HasActive(service)
	case "networkpolicy":
		if slices.Contains(m.obsoletePolicies, name) {
			return true
		}
		name = strings.TrimSuffix(name, oneOffSuffix)
		for _, rule := range []string{publishedSuffix, composenet.ClosedSuffix, composenet.SealedSuffix, routerSuffix} {
			if service, ok := strings.CutSuffix(name, rule); ok && m.HasActive(service) {
				return true
			}
		}
	}
	return false
}
