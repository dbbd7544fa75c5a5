package localfiles

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/fileindex"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Edits returns an entry for each existing claim whose recorded version differs from the local one,
// and warns about the changes that a release cannot copy. It changes no volume.
func Edits(ctx context.Context, checker Checker, copies []compose.LocalCopy) ([]*skeinv1.LocalFiles, error) {
	var edits []*skeinv1.LocalFiles
	for _, dir := range copies {
		edit, err := checker.compare(ctx, dir)
		if err != nil {
			return nil, err
		}
		if edit == nil {
			continue
		}

		if err := checker.skipUnmanaged(ctx, dir, edit); err != nil {
			return nil, err
		}
		edits = append(edits, edit)
	}
	return edits, nil
}

// A Checker compares local files with their claims, and prints warnings.
type Checker struct {
	Session *cmdutil.Session
	Cluster *client.Cluster
	DryRun  bool // record nothing in the claims
}

// compare returns the edit of a claim, or nil if it needs none.
// An edit that cannot be copied is not returned, so it stays pending and the next apply warns again.
func (c Checker) compare(ctx context.Context, dir compose.LocalCopy) (*skeinv1.LocalFiles, error) {
	local, err := Read(dir)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			c.Warn(dir, "", "cannot be checked for changes: %s", err)
		}
		return nil, nil
	}
	recorded, exists, err := readRecorded(ctx, c.Cluster, dir.Claim)
	if !exists {
		return nil, err
	}

	if dir.Recovered && recorded.Checksum == "" {
		recorded.Checksum = unknownChecksum
	}
	if blocked := findObstacle(ctx, c.Cluster, dir, recorded, local); blocked != nil {
		c.Warn(dir, blocked.hint, "has changed, but was not copied into volume %s: %s", dir.Claim, blocked.reason)
		return nil, nil
	}

	changed, deleted := fileindex.Changes(recorded.Index, local.Index)
	edit := &skeinv1.LocalFiles{
		Claim: dir.Claim, Path: dir.Path, At: dir.At, Checksum: local.Checksum, Index: local.Index,
		RecordOnly: len(changed) == 0 || recorded.predatesIndex(), ConflictHint: ConflictHint,
	}

	switch {
	case recorded.predatesIndex():
		if recorded.Checksum != local.Checksum {
			c.Warn(dir, CopyHint(dir), "may have changed since volume %s got its files, but the volume was not updated", dir.Claim)
		}
		return edit, nil
	case !local.complete:
		edit.Checksum, err = c.checkUnindexed(ctx, dir, recorded, local)
		if err != nil {
			return nil, err
		}
	case len(deleted) > 0 && recorded.Checksum != local.Checksum:
		const hint = `to delete files from the volume, use "skein exec"; keep those that the service writes`
		c.Warn(dir, hint, "is missing %s (such as %s) that volume %s still contains", FilesText(len(deleted)), deleted[0], dir.Claim)
	}

	if edit.GetChecksum() == recorded.Checksum && len(changed) == 0 {
		return nil, nil
	}
	return edit, nil
}

// IsEdited reports whether local files have changed since their claim received them. It returns false
// if it cannot compare them.
func IsEdited(ctx context.Context, cluster *client.Cluster, dir compose.LocalCopy) bool {
	recorded, _, err := readRecorded(ctx, cluster, dir.Claim)
	if err != nil || recorded.Checksum == "" {
		return false
	}
	local, err := Read(dir)
	if err != nil {
		return false
	}
	if local.Checksum != recorded.Checksum {
		return true
	}
	if recorded.predatesIndex() {
		return false
	}

	changed, _ := fileindex.Changes(recorded.Index, local.Index)
	found, _ := compareUnindexed(ctx, cluster, dir, recorded, local) // apply reports the error
	return len(changed) > 0 || found.differs != ""
}

// skipUnmanaged keeps a release from writing to a volume that only Pods can access, such as an NFS
// export.
func (c Checker) skipUnmanaged(ctx context.Context, dir compose.LocalCopy, edit *skeinv1.LocalFiles) error {
	if edit.GetRecordOnly() {
		return nil
	}
	list, err := c.Cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: c.Cluster.Namespace})
	if err != nil {
		return err
	}

	edit.RecordOnly = slices.ContainsFunc(list.GetVolumes(), func(v *skeinv1.VolumeInfo) bool {
		return v.GetClaim() == dir.Claim && v.GetPhase() == "Bound" && !v.GetMine()
	})
	if edit.GetRecordOnly() {
		c.Warn(dir, CopyHint(dir), "has changed, but was not copied into volume %s: skein does not manage its data", dir.Claim)
	}
	return nil
}

// Warn prints a warning that starts with the path of dir. hint may be empty.
func (c Checker) Warn(dir compose.LocalCopy, hint, format string, args ...any) {
	text := dir.At + ": " + DisplayPath(dir.Path) + " " + fmt.Sprintf(format, args...)
	fmt.Fprintf(c.Session.Stderr, "warning: %s\n", textutil.Sanitize(text))
	if hint != "" {
		fmt.Fprintf(c.Session.Stderr, "hint: %s\n", textutil.Sanitize(c.Session.QualifyHint(hint)))
	}
}
