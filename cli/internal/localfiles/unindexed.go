package localfiles

import (
	"context"
	"io/fs"
	"strings"
	"unicode/utf8"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/project/fileindex"
)

// The files of a large directory are not indexed, and apply does not copy their edits. It finds them by
// their modification times, because reading a whole media library would take hours. A new checkout changes
// those times too, so a file counts as edited only while it differs from the volume's.

// checkUnindexed warns about edits outside the index, and returns the checksum for the claim to record.
// That is the old one while an edit is pending.
func (c Checker) checkUnindexed(ctx context.Context, dir compose.LocalCopy, recorded, local State) (string, error) {
	const notUpdated = "is too large for apply to copy its edits, so volume %s was not updated: %s"
	found, err := compareUnindexed(ctx, c.Cluster, dir, recorded, local)
	changed, _ := fileindex.Changes(recorded.Index, local.Index)

	switch {
	case ctx.Err() != nil:
		return "", ctx.Err()
	case err != nil:
		c.Warn(dir, CopyHint(dir), notUpdated, dir.Claim, "the modified files cannot be compared: "+clierr.From(err).Message)
	case found.differs != "":
		c.Warn(dir, CopyHint(dir), notUpdated, dir.Claim, found.differs+" differs from the volume's version, which may be the newer one")
		return recorded.Checksum, nil
	case found.modified && !c.DryRun:
		return local.Checksum, annotate(ctx, c.Cluster, claimRef(c.Cluster, dir.Claim), map[string]string{readAtAnnotation: formatTime(local.readAt)})
	case !found.modified && len(changed) == 0 && recorded.Checksum != local.Checksum:
		c.Warn(dir, CopyHint(dir), notUpdated, dir.Claim, "files were added, moved or deleted")
	}
	return local.Checksum, nil
}

// A comparison compares local files with those in a volume, in batches that fit in an index.
type comparison struct {
	modified bool   // at least one file had to be compared
	differs  string // the first one that the volume lacks, or has with other contents

	batch   Index
	length  int
	content int64
}

// compareUnindexed compares the files outside the index that were modified since the claim's record.
func compareUnindexed(ctx context.Context, cluster *client.Cluster, dir compose.LocalCopy, recorded, local State) (comparison, error) {
	c := comparison{batch: Index{}}
	sameContents := !local.sizesOnly && local.Checksum == recorded.Checksum
	if local.complete || sameContents {
		return c, nil
	}

	err := Walk(dir, func(localName, name string, info fs.FileInfo) error {
		isModified := info.Mode().IsRegular() && info.ModTime().After(recorded.readAt)
		if !isModified || local.Index[name] != "" || strings.ContainsRune(name, utf8.RuneError) {
			return nil
		}

		if c.length+fileindex.EntryBytes(name) > fileindex.MaxBytes || c.content > fileindex.MaxContent {
			if err := c.flush(ctx, cluster, dir.Claim); err != nil {
				return err
			}
		}
		if c.differs != "" {
			return fs.SkipAll
		}

		sum, err := sumFile(localName)
		if err != nil || sum == recorded.Index[name] { // copied while the directory was smaller
			return err
		}
		c.batch[name] = sum
		c.length += fileindex.EntryBytes(name)
		c.content += info.Size()
		return nil
	})
	if err == nil {
		err = c.flush(ctx, cluster, dir.Claim)
	}
	return c, err
}

func (c *comparison) flush(ctx context.Context, cluster *client.Cluster, claim string) error {
	if len(c.batch) == 0 {
		return nil
	}

	checked, err := checkFiles(ctx, cluster, claim, nil, c.batch)
	*c = comparison{modified: true, differs: checked.GetConflict(), batch: Index{}}
	if absent := checked.GetPending(); len(absent) > 0 {
		c.differs = absent[0]
	}
	return err
}
