package diagnose

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// describePlaces continues the description of an interrupted move with the directories that have its data.
func describePlaces(p *dockerproject.Project) string {
	var text strings.Builder
	for _, place := range p.Status.Places {
		if place.At == "" {
			fmt.Fprintf(&text, "; the data of volume %s was deleted", place.Volume)
		} else {
			fmt.Fprintf(&text, "; the data of volume %s is in %s", place.Volume, place.At)
		}
	}
	return text.String()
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

		text := fmt.Sprintf(`%s does not show the data of volume %s/%s, because %s, so your own backups lack it; schedule skein's with "skein backup create …"`,
			v.Path, p.Namespace, v.Title(), place.Hidden)
		o.add(dockerProblem(p, "view-"+v.Title(), text))
	}
	return nil
}
