package volume

import (
	"bytes"
	"os"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An overwriteGuard keeps a backup from replacing a file with data that it does not supersede.
type overwriteGuard struct {
	file string
	have *grouparchive.Index // nil if the file is missing, encrypted or not a backup
	only bool                // the new backup omits the claim's group on purpose
}

func newOverwriteGuard(name string) *overwriteGuard {
	g := &overwriteGuard{file: name}
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() {
		return g
	}
	if file, err := os.Open(name); err == nil {
		defer file.Close()
		g.have, _ = grouparchive.Describe(file)
	}
	return g
}

// check refuses a backup that is older than the file, or of other data. A nightly command may replace
// its own file, also after the claim was restored or its group has changed.
func (g *overwriteGuard) check(next grouparchive.Member) error {
	var why string
	have := g.have.Main
	switch {
	case have.Claim != next.Claim:
		why = "which is another claim than this one, " + textutil.Sanitize(next.Claim)
	case have.Remains != next.Remains && have.Remains != "":
		why = "which an earlier owner of the volume has left, and this is other data"
	case have.Remains != next.Remains:
		why = "and this is what an earlier owner of the volume has left"
	case have.Moment.After(next.Moment):
		why = "which is newer than this data, of " + next.Moment.UTC().Format(time.RFC3339)
	case g.only && len(g.have.Others) > 0:
		why = "and other claims, which --only would drop"
	default:
		return nil
	}
	return clierr.Failed("name another file, or replace it with --force", "%s holds volume %s of %s as of %s, %s; nothing was changed",
		g.file, textutil.Sanitize(have.Volume), textutil.Sanitize(have.Claim), have.Moment.UTC().Format(time.RFC3339), why)
}

// wrap returns a receive function that fails once the start of the backup fails the check.
func (g *overwriteGuard) wrap(receive func() (*skeinv1.SaveVolumeResponse, error)) func() (*skeinv1.SaveVolumeResponse, error) {
	var head []byte
	checked := g.have == nil
	return func() (*skeinv1.SaveVolumeResponse, error) {
		msg, err := receive()
		if err != nil || checked {
			return msg, err
		}
		head = append(head, msg.GetChunk()...)
		if next, err := grouparchive.Describe(bytes.NewReader(head)); err == nil {
			head, checked = nil, true
			return msg, g.check(next.Main)
		}
		checked = len(head) > grouparchive.HeadSize
		return msg, nil
	}
}
