package compose

import (
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
)

// The old and the new Pod of a service that writes to a claim overlap only if the file asks for it
// twice: with "order: start-first" on the service, and with "writers: many" for each such mount.

const (
	startFirst  = "start-first"
	manyWriters = "many"
)

// updateOrder returns the order in a service's update_config, or "".
func updateOrder(s types.ServiceConfig) string {
	if s.Deploy == nil || s.Deploy.UpdateConfig == nil {
		return ""
	}
	return s.Deploy.UpdateConfig.Order
}

// isNamed reports whether m mounts a top-level volume.
func (m volumeMount) isNamed() bool { return m.Type == types.VolumeTypeVolume && m.Source != "" }

// hasOwnWriters reports whether "writers: many" is set on the mount itself. That is the place for the
// option of a local path or an anonymous volume, which have no top-level entry.
func (c *converter) hasOwnWriters(m volumeMount) bool {
	options, _ := m.Extensions[extensionKey].(map[string]any)
	anonymous := m.Type == types.VolumeTypeVolume && m.Source == ""
	return options[optionWriters] == manyWriters && (anonymous || c.isLocal(m))
}

// allowsManyWriters reports whether several Pods may write through a mount at the same time.
func (c *converter) allowsManyWriters(m volumeMount) bool {
	if m.isNamed() {
		return c.protection(m.Source).options[optionWriters] == manyWriters
	}
	return c.hasOwnWriters(m)
}

// recordClaimMount records that the Pod mounts a claim, which is in the manifest unless it is
// external.
func (p *pod) recordClaimMount(claim string, m volumeMount) {
	if !m.ReadOnly {
		p.claimWrites = append(p.claimWrites, m)
	}
	if !p.c.hasOwnWriters(m) {
		return
	}

	for _, d := range p.c.drafts {
		if d.ref() == "persistentvolumeclaim/"+claim {
			annotate(d, sharedAnnotation, "true")
		}
	}
}

// AllowsManyWriters reports whether the manifest has the claim, marked with "writers: many".
func (m *Manifest) AllowsManyWriters(claim string) bool {
	return slices.ContainsFunc(m.Objects, func(o Object) bool {
		return o.ref() == "persistentvolumeclaim/"+claim && nestedObject(o.Fields, "metadata", "annotations")[sharedAnnotation] == "true"
	})
}

// soleWrites returns the writable mounts of claims that lack "writers: many".
func (p *pod) soleWrites() []volumeMount {
	return slices.DeleteFunc(slices.Clone(p.claimWrites), p.c.allowsManyWriters)
}

// recreates reports whether all old Pods must exit before a new one starts.
func (p *pod) recreates() bool {
	shares := updateOrder(p.group[0]) == startFirst && len(p.soleWrites()) == 0
	return p.exclusive || p.hostPorts || len(p.claimWrites) > 0 && !shares
}
