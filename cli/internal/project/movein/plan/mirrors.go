package plan

import (
	"cmp"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/output"
)

// directoryAnnotations make a claim a directory in a cluster that mirrors by default. The value "" stands for any.
var directoryAnnotations = map[string]string{
	"skein.dev/mirrored": "false", "skein.dev/copies": "0", "skein.dev/sync-interval": "", "skein.dev/on-node-loss": "",
}

// getsMirror reports whether the file requests a mirror for a volume, or its service could fail over with one.
func (p *Project) getsMirror(in *Input, v Import) bool {
	var claim map[string]any
	for _, o := range p.Manifest.Objects {
		if o.Fields["kind"] == "PersistentVolumeClaim" && o.Name() == cmp.Or(v.ReplicaOf, v.Claim) {
			claim = o.Fields
		}
	}
	if output.Field(claim, "spec", "storageClassName") == "mirrored" {
		return true
	}

	for key, declining := range directoryAnnotations {
		value, isSet := output.Field(claim, "metadata", "annotations", key).(string)
		if isSet && cmp.Or(declining, value) == value {
			return false
		}
	}
	return in.MirrorsByDefault && !p.isTiedToNode(v) && !p.hasReaders(in, v.Name)
}

// isTiedToNode reports whether a service that mounts a volume also writes to a path in place.
func (p *Project) isTiedToNode(v Import) bool {
	for _, service := range p.Description.Services {
		mounts := service.Name == v.Service || slices.ContainsFunc(service.Mounts, func(m compose.DescribedMount) bool { return m.Volume == v.Name })
		writesInPlace := slices.ContainsFunc(p.Manifest.Placed, func(m compose.PlacedMount) bool { return m.Service == service.Name && !m.ReadOnly })
		if mounts && writesInPlace {
			return true
		}
	}
	return false
}
