package volumes

import (
	"fmt"
	"os"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// noteMissingDirs reports the directories that start empty in a claim that has no data yet. The data
// that the user expects there may be on another host.
func (v *Setup) noteMissingDirs(claim string) {
	for _, dir := range v.Manifest.Project.MissingDirs {
		if dir.Claim == claim {
			v.note(`%s: directory %s does not exist, so it starts empty in volume %s; "skein volume import" copies existing data`, dir.At, dir.Path, claim)
		}
	}
}

// noteStalePaths reports the local paths whose claims the services are about to start writing to.
func (v *Setup) noteStalePaths(claims []string) {
	for _, claim := range v.Manifest.Project.Claims {
		inUse := len(v.volumes[claim.Name].GetPods()) > 0
		if !claim.Written || inUse || !slices.Contains(claims, claim.Name) {
			continue
		}
		if _, err := os.Stat(claim.Path); err == nil {
			v.note("%s: %s is no longer live: the services write to volume %s, so back up that volume instead", claim.At, compose.LocalPath(claim.Source), claim.Name)
		}
	}
}

// warnUnmounted reports the claims that this apply leaves behind. In Docker, their data would have moved
// with the local path.
func (v *Setup) warnUnmounted() {
	for _, claim := range v.Manifest.Project.Unmounted {
		inUse := len(v.volumes[claim.Name].GetPods()) > 0
		if !inUse && claim.NewPath == "" {
			continue
		}

		v.Warn([]string{claim.Path + " is no longer mounted; anything that the services wrote there is only in volume " + claim.Name})
		if claim.NewPath != "" {
			hint := "if you renamed it to " + claim.NewPath + `, that starts with stale data; to return to the volume, run "` + claim.Reassign + `" and apply again`
			fmt.Fprintf(v.Stderr, "hint: %s\n", textutil.Sanitize(v.QualifyHint(hint)))
		}
	}
}

func (v *Setup) note(format string, args ...any) {
	fmt.Fprintf(v.Stderr, "note: %s\n", textutil.Sanitize(fmt.Sprintf(format, args...)))
}
