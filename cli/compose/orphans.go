package compose

import (
	"slices"
	"strings"
)

// Orphans selects what may be deleted once the files no longer name it. Claims of volumes are never
// among it, nor are services of a profile that was not asked for.
func (m *Manifest) Orphans() string {
	selector := PartOf + "=" + m.Project + "," + Component + "!=" + Data
	if len(m.disabled) > 0 { // their ConfigMaps and Secrets have no label that tells them apart
		selector += ",app,app notin (" + strings.Join(m.disabled, ",") + ")"
	}
	return selector
}

// Former selects what may be left of services that the files have: all but volumes, and but the
// objects of services that the files do not have, or not in these profiles.
func (m *Manifest) Former(orphans []string) string {
	selector := PartOf + "=" + m.Project + "," + Component + "!=" + Data
	if others := append(slices.Clone(orphans), m.disabled...); len(others) > 0 {
		selector += ",app notin (" + strings.Join(others, ",") + ")"
	}
	return selector
}

// Has tells whether a service runs by the files; Knows, whether they have it at all.
func (m *Manifest) Has(service string) bool { return slices.Contains(m.services, service) }

// Knows is the same with the services of other profiles.
func (m *Manifest) Knows(service string) bool {
	return m.Has(service) || slices.Contains(m.disabled, service)
}

// Made tells by the name of an object whether it is made of a service that the files have: its
// Deployment, the name that others find it by, its published ports, the policies for its networks.
func (m *Manifest) Made(kind, name string) bool {
	switch kind {
	case "deployment", "daemonset":
		return m.Has(name)
	case "service":
		return m.Has(name) || m.Has(workloadOfService(name))
	case "networkpolicy":
		for _, rule := range []string{"-published", "-closed", "-internal"} {
			if service, ok := strings.CutSuffix(name, rule); ok && m.Has(service) {
				return true
			}
		}
	}
	return false
}
