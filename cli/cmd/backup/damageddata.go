package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/storage/damage"
)

// damageErrors returns an error for each claim of a backup whose data was already damaged on its volume.
// all has the other backups.
func damageErrors(all []*clusterbackup.Listed, r *clusterbackup.Record, claims []clusterbackup.DamagedClaim) (errs []error) {
	for _, d := range claims {
		hint := "no earlier backup in this destination is known to have that data intact"
		if last := clusterbackup.LastIntact(all, r, d.Claim, d.Items()...); last != nil {
			hint = "the last backup without that damage is " + last.ID
		}
		errs = append(errs, clierr.Failed(hint, "in backup %s, the data of %s has %s", r.ID, d.Claim, d.Detail()))
	}
	return errs
}

// reportDamagedData returns an error if a backup has data that was already damaged on its volume. contents
// is nil if the backup was not decrypted.
func reportDamagedData(ctx context.Context, s *cmdutil.Session, location *backupLocation, r *clusterbackup.Record, contents *clusterbackup.Contents) error {
	if len(r.DamagedData) == 0 {
		return nil
	}
	if contents == nil {
		return clierr.Failed("with the key, the command names the files",
			"backup %s has data of %s that was already damaged when it was saved", r.ID, pluralize(r.CountDamagedClaims(), "volume"))
	}

	all, err := location.list(ctx)
	if err != nil {
		s.Warn([]string{"cannot look for the intact data in other backups: " + err.Error()})
	}
	return clierr.Join(damageErrors(all, r, contents.DamagedClaims()))
}

// damageErrors returns an error for each claim in parts that has damaged data.
func (b *chosenBackup) damageErrors(parts []clusterbackup.Part) []error {
	contents := clusterbackup.Contents{Parts: parts}
	return damageErrors(b.all, b.Record, contents.DamagedClaims())
}

// damageAt returns the damage that may affect a path of a claim in the selected namespace.
func (b *chosenBackup) damageAt(claim, path string) clusterbackup.DamagedClaim {
	found := clusterbackup.DamagedClaim{Claim: b.scope + "/" + claim}
	for _, d := range b.Contents.DamagedClaims() {
		if d.Claim == found.Claim {
			found.Report = d.Within(path)
		}
	}

	found.Metadata = false // ext4 has checksums of its own for that, so the files were read correctly
	return found
}

// skipDamagedFile selects the last backup that has a file intact, if the path is a file that is damaged in
// the selected one. A directory stays in the selected backup, because its other files may be newer there.
func (b *chosenBackup) skipDamagedFile(ctx context.Context, s *cmdutil.Session, opt *extractOptions) error {
	path := damage.CleanPath(opt.request.Path)
	found := b.damageAt(opt.claim, path)
	if !slices.Contains(found.Items(), path) {
		return nil
	}

	last := clusterbackup.LastIntact(b.all, b.Record, found.Claim, path)
	if last == nil {
		return clierr.Failed("to extract the damaged version, add --from "+b.Record.ID,
			"%s is damaged in backup %s, and no earlier backup is known to have it intact", opt.source(), b.Record.ID)
	}
	fmt.Fprintf(s.Stderr, "note: %s is damaged in the backups after %s\n", opt.source(), last.ID)

	opened, err := clusterbackup.Open(ctx, b.location, last, b.keys.Parsed)
	if err != nil {
		return b.location.explain(err)
	}
	b.Backup = opened
	return nil
}

// checkExtracted returns an error if an extracted path may have damaged files.
func (b *chosenBackup) checkExtracted(opt *extractOptions) error {
	found := b.damageAt(opt.claim, opt.request.Path)
	if !found.AffectsData() {
		return nil
	}
	return damageErrors(b.all, b.Record, []clusterbackup.DamagedClaim{found})[0]
}

// isDamagedIn reports whether a backup may have a damaged version of a path of a claim.
func isDamagedIn(contents *clusterbackup.Contents, claim, path string) bool {
	return slices.ContainsFunc(contents.DamagedClaims(), func(d clusterbackup.DamagedClaim) bool {
		return d.Claim == claim && len(d.Within(path).Files) > 0
	})
}
