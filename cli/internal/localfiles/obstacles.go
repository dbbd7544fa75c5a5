package localfiles

import (
	"context"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/volumesource"
	"github.com/skein-dev/skein/internal/project/fileindex"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An obstacle keeps all edits of a claim from being copied, because the files may depend on each other.
type obstacle struct{ reason, hint string }

// findObstacle returns nil if the edits can be copied, or if the volume cannot be checked now. The write
// checks for conflicts again, but by then a release has begun and may have stopped services.
func findObstacle(ctx context.Context, cluster *client.Cluster, dir compose.LocalCopy, recorded, local State) *obstacle {
	changed, _ := fileindex.Changes(recorded.Index, local.Index)
	if len(changed) == 0 || recorded.predatesIndex() {
		return nil
	}

	for _, name := range changed {
		info, err := os.Stat(filepath.Join(dir.Path, name))
		if err != nil {
			continue // dir is a single file
		}
		if database := volumesource.LockedBy(name, info.Size()); database != "" {
			return &obstacle{
				reason: name + " shows that " + database + " is running on the local files",
				hint:   "stop that database; its writes do not reach the volume",
			}
		}
	}

	checked, _ := checkFiles(ctx, cluster, dir.Claim, recorded.Index, local.Index)
	name := checked.GetConflict()
	if name == "" {
		return nil
	}

	absent, _ := checkFiles(ctx, cluster, dir.Claim, nil, Index{name: local.Index[name]})
	if len(absent.GetPending()) > 0 {
		return &obstacle{reason: name + " was deleted in the volume", hint: "apply once without that file, and then add it again if you need it"}
	}

	hint := ConflictHint + `; to get that version, run "` + fetchCommand(dir, name) + `"`
	if !dir.IsFile {
		hint = `if the directory is only a stale copy, move it away; if it has the real data, see "skein volume import --help"; otherwise ` + hint
	}
	return &obstacle{reason: name + " has also changed in the volume", hint: hint}
}

func checkFiles(ctx context.Context, cluster *client.Cluster, claim string, from, to Index) (*skeinv1.CheckFilesResponse, error) {
	return cluster.CheckFiles(client.Idempotent(ctx), &skeinv1.CheckFilesRequest{Namespace: cluster.Namespace, Claim: claim, From: from, To: to})
}
