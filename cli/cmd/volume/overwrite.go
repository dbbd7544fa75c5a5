package volume

import (
	"bytes"
	"os"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// overwriteGuard prevents a new backup from replacing a file that holds newer or unrelated data.
type overwriteGuard struct {
	file     string
	existing *grouparchive.Index // nil if the file is missing, encrypted or not a backup
	only     bool                // --only: the new backup omits the other claims in the group
}

func newOverwriteGuard(name string) *overwriteGuard {
	g := &overwriteGuard{file: name}
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() {
		return g
	}
	if file, err := os.Open(name); err == nil {
		defer file.Close()
		g.existing, _ = grouparchive.Describe(file)
	}
	return g
}

// check returns an error if the backup next is older than the file or contains different data. It
// allows a nightly job to replace the previous night's file, even if the claim was restored or its
// consistency group changed in between.
func (g *overwriteGuard) check(next grouparchive.Member) error {
	var reason string
	existing := g.existing.Main
	switch {
	case existing.Claim != next.Claim:
		reason = "but this backup is of a different claim, " + textutil.Sanitize(next.Claim)
	case existing.Remains != next.Remains && existing.Remains != "":
		reason = "which was left behind by a failover, but this backup is of different data"
	case existing.Remains != next.Remains:
		reason = "but this backup is of data left behind by a failover"
	case existing.Moment.After(next.Moment):
		reason = "which is newer than this backup from " + next.Moment.UTC().Format(time.RFC3339)
	case g.only && len(g.existing.Others) > 0:
		reason = "and other claims, which would be lost with --only"
	default:
		return nil
	}
	return clierr.Failed("choose another file, or use --force to overwrite this file", "%s contains volume %s of %s as of %s, %s; nothing was changed",
		g.file, textutil.Sanitize(existing.Volume), textutil.Sanitize(existing.Claim), existing.Moment.UTC().Format(time.RFC3339), reason)
}

// wrap returns a receive function that fails as soon as the backup's header fails the check.
func (g *overwriteGuard) wrap(receive func() (*skeinv1.SaveVolumeResponse, error)) func() (*skeinv1.SaveVolumeResponse, error) {
	var head []byte
	checked := g.existing == nil
	return func() (*skeinv1.SaveVolumeResponse, error) {
		msg, err := receive()
		if err != nil || checked {
			return msg, err
		}
		head = append(head, msg.GetChunk()...)
		if next, err := grouparchive.Describe(bytes.NewReader(head)); err == nil {
			head = nil
			checked = true
			return msg, g.check(next.Main)
		}
		checked = len(head) > grouparchive.HeadSize
		return msg, nil
	}
}
