package compose

import (
	"slices"
	"strings"
)

// OrphanSelector returns a label selector for the objects that may be pruned once they are removed
// from the files. It never matches claims or the services of inactive profiles.
func (m *Manifest) OrphanSelector() string {
	selector := PartOf + "=" + m.Project + "," + Component + "!=" + Data
	if len(m.disabled) > 0 { // their ConfigMaps and Secrets have no distinguishing label
		selector += ",app,app notin (" + strings.Join(m.disabled, ",") + ")"
	}
	return selector
}

// LeftoverSelector returns a label selector for possible leftovers of the active services. It
// matches all of the project's objects except claims, those of the given orphans, and those of
// services in inactive profiles.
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

// BelongsToService reports whether an object's name is one generated for an active service: its
// workload, its Services, its Ingresses or its NetworkPolicies.
func (m *Manifest) BelongsToService(kind, name string) bool {
	switch kind {
	case "deployment", "daemonset":
		return m.HasActive(name)
	case "service":
		return m.HasActive(name) || m.HasActive(workloadOfService(name))
	case "ingress":
		service, _, _ := strings.Cut(name, ".")
		return m.HasActive(service)
	case "networkpolicy":
		for _, rule := range []string{"-published", "-closed", "-internal", routerSuffix} {
			if service, ok := strings.CutSuffix(name, rule); ok && m.HasActive(service) {
				return true
			}
		}
	}
	return false
}
