package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// missingInScope returns the groups to restore whose data the backup lacks.
func (b *chosenBackup) missingInScope() []*skeinv1.RestoreGroup {
	var groups []*skeinv1.RestoreGroup
	for _, m := range b.Contents.Missing {
		if covers(b.scope, m.Namespace) {
			groups = append(groups, &skeinv1.RestoreGroup{Namespace: m.Namespace, Claims: m.Claims})
		}
	}
	return groups
}

func (b *chosenBackup) missingImages() []string {
	var references []string
	for _, m := range b.Contents.MissingImages {
		references = append(references, m.Image)
	}
	return references
}

// lastCopy returns the newest intact backup that has the data of a claim, or nil. It searches the
// backups of the same cluster first, and then those of the clusters that it was restored from.
func (b *chosenBackup) lastCopy(ctx context.Context, namespace, name string) *clusterbackup.Record {
	claim := namespace + "/" + name
	clusters := append(slices.Clone(b.Record.RestoredFrom), b.Record.Cluster)
	for _, cluster := range slices.Backward(clusters) {
		if found := clusterbackup.LastWith(b.all, cluster, claim); found != nil {
			return found.Record
		}

		// Releases up to 0.4.0 list no claims. Their backups are never incomplete, so the newest decides.
		i := slices.IndexFunc(b.all, func(l *clusterbackup.Listed) bool {
			r := l.Record
			return l.Err == nil && !r.DataOnly && r.Claims == nil && r.Cluster == cluster && covers(r.Namespace, namespace)
		})
		if i < 0 {
			continue
		}
		r := b.all[i].Record
		if hashes, err := b.claimHashes(ctx, r); err == nil && slices.Contains(hashes, r.HashClaim(claim)) {
			return r
		}
	}
	return nil
}

// A gap is a group of claims whose data the backup lacks.
type gap struct {
	clusterbackup.MissingData
	last *clusterbackup.Record // the last backup with the data, or nil
}

// gaps returns the missing groups in scope. A group is split if its claims have different last copies.
// The newest copies come first: restoring an older backup would also fill their claims.
func (b *chosenBackup) gaps(ctx context.Context) []gap {
	var gaps []gap
	for _, m := range b.Contents.Missing {
		if !covers(b.scope, m.Namespace) {
			continue
		}
		first := len(gaps)
		for _, name := range m.Claims {
			last := b.lastCopy(ctx, m.Namespace, name)
			if n := len(gaps); n == first || gaps[n-1].last != last {
				gaps = append(gaps, gap{MissingData: clusterbackup.MissingData{Namespace: m.Namespace, Reason: m.Reason}, last: last})
			}
			g := &gaps[len(gaps)-1]
			g.Claims = append(g.Claims, name)
		}
	}

	copyTime := func(g gap) time.Time {
		if g.last == nil {
			return time.Time{}
		}
		return g.last.Time
	}
	slices.SortStableFunc(gaps, func(x, y gap) int { return copyTime(y).Compare(copyTime(x)) })
	return gaps
}

// gapErrors returns an error for each group and each image in scope that the backup lacks.
func (r *clusterRestore) gapErrors(c *cli.Context, plan *skeinv1.RestoreClusterResponse) []error {
	var errs []error
	for _, g := range r.backup.gaps(c.Context) {
		target := cmp.Or(r.start.GetInto(), g.Namespace)
		waits := slices.ContainsFunc(g.Claims, func(name string) bool { return slices.Contains(plan.GetWithoutData(), target+"/"+name) })
		outcome := "the current data is kept"
		if waits {
			outcome = "no Pod that needs it can start"
		}
		claims := formatClaims(&skeinv1.RestoreGroup{Namespace: g.Namespace, Claims: g.Claims})
		errs = append(errs, clierr.Failed(r.gapHint(c, g, waits), "backup %s lacks the data of %s (%s); %s", r.backup.Record.ID, claims, g.Reason, outcome))
	}
	for _, image := range plan.GetMissingImages() {
		errs = append(errs, clierr.Failed("unless the cluster has it, push it again or restore an older backup with --from ID --skip-existing",
			"backup %s lacks the image %s", r.backup.Record.ID, image))
	}
	return errs
}

func (r *clusterRestore) gapHint(c *cli.Context, g gap, waits bool) string {
	switch {
	case g.last == nil && waits:
		return fmt.Sprintf(`no other backup in %s is known to have it; if you have a volume backup, run "skein volume restore %s FILE -n %s"`,
			r.backup.location.name, g.Claims[0], cmp.Or(r.start.GetInto(), g.Namespace))
	case g.last == nil:
		return "no other backup in " + r.backup.location.name + " is known to have it"
	case !waits:
		return "the last copy is in backup " + g.last.ID
	}

	command := r.restoreCommand(c, "--from", g.last.ID, "-n", g.Namespace, "--skip-existing")
	return "to restore the last copy, along with any objects of that backup that do not exist: " + command
}

// movedPathErrors returns an error for each path whose services do not get the backup's files. With
// --skip-existing, the user has requested that.
func (r *clusterRestore) movedPathErrors(c *cli.Context, plan *skeinv1.RestoreClusterResponse) (errs []error) {
	if r.start.GetSkipExisting() {
		return nil
	}

	for _, moved := range plan.GetMovedPaths() {
		claim := moved.GetClaim()
		command := r.restoreCommand(c, "--from", r.backup.Record.ID, "-n", moved.GetNamespace(), "--path", claim+":.", "--to", claim+".from-backup")
		errs = append(errs, clierr.Failed("to download the backup's files: "+command,
			"%s of project %s keeps its current files, because it was moved out of persistentvolumeclaim/%s after the backup",
			moved.GetPath(), moved.GetNamespace(), claim))
	}
	return errs
}

// restoreCommand returns a command with this one's location, keys and --into, and with other flags.
func (r *clusterRestore) restoreCommand(c *cli.Context, flags ...string) string {
	args := append([]string{r.backup.location.name}, flags...)
	for _, flag := range []string{"into", "passphrase-file", "identity-file"} {
		if value := c.String(flag); value != "" {
			args = append(args, "--"+flag, value)
		}
	}
	if c.Bool("allow-egress") {
		args = append(args, "--allow-egress")
	}
	command := "skein backup restore"
	for _, arg := range args {
		command += " " + textutil.ShellQuote(arg)
	}
	return command
}

// warnUnfrozen names the claims among parts whose files could change while they were read.
func (r *clusterRestore) warnUnfrozen(parts []clusterbackup.Part) {
	for _, part := range parts {
		if part.Unfrozen {
			claims := formatClaims(&skeinv1.RestoreGroup{Namespace: part.Namespace, Claims: part.Claims})
			r.Warn([]string{"the data of " + claims + " was read without a freeze, so its files may be from different points in time"})
		}
	}
}
