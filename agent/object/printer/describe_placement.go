package printer

import (
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/project/inplace"
)

func (d *description) projectPlacement(p *placement.ProjectPlacement) {
	d.put("Node", p.Spec.Node)
	d.put("Directory", p.Spec.Directory)
	for _, entry := range p.Spec.Paths {
		d.put("Path", entry.Path+" ("+placeOf(p, entry)+")")
	}
	if move := p.Status.Move; move.Active() {
		d.put("Move", move.Describe()+": "+string(move.Phase))
	}
}

func placeOf(p *placement.ProjectPlacement, entry inplace.Path) string {
	if u, uploaded := p.Status.UploadOf(entry.Path); uploaded {
		return "uploaded to secret/" + u.Secret
	}

	switch v, converted := p.Status.VolumeOf(entry.Path); {
	case converted:
		return "in persistentvolumeclaim/" + v.Claim
	case entry.Device:
		return "device"
	case entry.ReadOnly:
		return "in place, read-only"
	}
	return "in place"
}
