package diagnose

import (
	"fmt"
	"slices"

	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// addPlaces names the directories that have the data of an interrupted move.
func addPlaces(o *Overview, p *dockerproject.Project) {
	for _, place := range p.Status.Places {
		subject := "the data of volume " + p.Namespace + "/" + place.Volume
		switch {
		case place.Reader != "": // from before the move
		case place.At == "":
			o.Warnings = append(o.Warnings, updatestatus.Printable(subject+" was deleted in Docker"))
		default:
			o.Notes = append(o.Notes, updatestatus.Printable(subject+" is in "+place.At))
		}
	}
}

// addOutdatedReaders reports the containers that have kept the directory of a volume that was replaced.
func addOutdatedReaders(o *Overview, p *dockerproject.Project) {
	for _, place := range p.Status.Places {
		if place.Reader == "" || p.Phase != dockerproject.Moved {
			continue
		}
		text := fmt.Sprintf(`%s still reads the replaced files of volume %s/%s; run "%s" on node %s`, place.Reader, p.Namespace, place.Volume, place.Restart, p.Node)
		o.add(dockerProblem(p, "reader-"+place.Volume+"-"+place.Reader, text).withRemedy(place.Restart))
	}
}

// addHiddenVolumes reports the volumes that a backup of Docker's directory no longer saves, unless skein's does.
func (dg *Diagnoser) addHiddenVolumes(o *Overview, p *dockerproject.Project) error {
	if p.Phase != dockerproject.Moved {
		return nil
	}

	for _, place := range p.Status.Places {
		i := slices.IndexFunc(p.Volumes, func(v dockerproject.Volume) bool { return v.Title() == place.Volume })
		if i < 0 || place.Hidden == "" {
			continue
		}

		v := p.Volumes[i]
		if v.Claim != "" {
			claim := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: p.Namespace, Name: v.Claim}
			unsaved, err := neglect.IsUnsaved(dg.Cfg.Consensus.Store(), claim, dg.Cfg.Now())
			if err != nil {
				return err
			}
			if !unsaved {
				continue
			}
		}

		text := fmt.Sprintf(`%s does not show the data of volume %s/%s (%s), so your backups lack it; run "skein backup create …"`,
			v.Path, p.Namespace, v.Title(), place.Hidden)
		o.add(dockerProblem(p, "view-"+v.Title(), text))
	}
	return nil
}
