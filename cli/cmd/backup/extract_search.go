package backup

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/extract"
)

// searchTimeout limits the search of other backups for a path.
const searchTimeout = 15 * time.Second

// missingPathHint returns the hint for a path that the backup lacks. The file may have been deleted
// before the backup, so it searches the indexes of the others.
func (b *chosenBackup) missingPathHint(ctx context.Context, opt *extractOptions, missing *extract.NotFoundError) string {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()

	others := b.othersInScope()
	if len(others) == 0 {
		return opt.describeParent(missing)
	}
	for _, r := range others {
		if ctx.Err() == nil && b.indexHas(ctx, r, opt, missing.Path) {
			return fmt.Sprintf("use --from %s; that backup has it, as of %s", r.ID, r.Time.UTC().Format(time.RFC3339))
		}
	}
	return fmt.Sprintf(`if it was deleted before this backup, choose an earlier one with --from ID (see "%s"); %s`,
		b.location.listCommand(), opt.describeParent(missing))
}

// othersInScope returns the other intact backups of the selected namespace, newest first. They are
// from the same cluster, or from one that it was restored from.
func (b *chosenBackup) othersInScope() (others []*clusterbackup.Record) {
	for _, listed := range b.all {
		if listed.Err != nil || listed.ID == b.Record.ID {
			continue
		}
		r := listed.Record
		related := r.Cluster == b.Record.Cluster || slices.Contains(b.Record.RestoredFrom, r.Cluster)
		if related && covers(r.Namespace, b.scope) {
			others = append(others, r)
		}
	}
	return others
}

// indexHas reports whether another backup has a readable index that lists a path of the requested claim or
// host path, and no damaged file there.
func (b *chosenBackup) indexHas(ctx context.Context, r *clusterbackup.Record, opt *extractOptions, path string) bool {
	other, err := clusterbackup.Open(ctx, b.location, r, b.keys.Parsed)
	if err != nil {
		return false
	}
	part, found := partWith(&other.Contents, b.scope, opt.claim)
	if opt.hostPath != nil {
		part, found = partAt(&other.Contents, opt.hostPath.Path)
	} else if isDamagedIn(&other.Contents, b.scope+"/"+opt.claim, path) {
		return false
	}
	if !found {
		return false
	}

	volume, err := extract.Open(ctx, other, part, opt.claim)
	if err != nil || !volume.Indexed() {
		return false
	}
	has, err := volume.Has(path)
	return err == nil && has
}

// partWith returns the part that has the data of a claim.
func partWith(contents *clusterbackup.Contents, namespace, claim string) (clusterbackup.Part, bool) {
	for _, part := range contents.Of(clusterbackup.Volumes) {
		if part.Namespace == namespace && slices.Contains(part.Claims, claim) {
			return part, true
		}
	}
	return clusterbackup.Part{}, false
}

// partAt returns the part of a host path, on any node.
func partAt(contents *clusterbackup.Contents, name string) (clusterbackup.Part, bool) {
	for _, part := range contents.Of(clusterbackup.HostPath) {
		if part.Path.Path == name {
			return part, true
		}
	}
	return clusterbackup.Part{}, false
}
