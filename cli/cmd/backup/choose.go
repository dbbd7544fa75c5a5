package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// A chosenBackup is the backup to restore from, and the destination that it was chosen from.
type chosenBackup struct {
	*clusterbackup.Backup
	location *backupLocation
	all      []*clusterbackup.Listed // newest first
	keys     encryption.Keys
	scope    string // the namespace to restore; empty for all
}

// openChosenBackup chooses the backup to restore from, and decrypts its contents. It needs no cluster.
//
// A new cluster may write to the destination of the one that it replaces, before that is restored.
// The newest backup is then the wrong one. openChosenBackup therefore warns about the backups of
// other clusters, and requires --from if they have claims that the newest backup lacks.
func openChosenBackup(s *cmdutil.Session, c *cli.Context, location *backupLocation, keys encryption.Keys) (*chosenBackup, error) {
	all, err := location.list(c.Context)
	if err != nil {
		return nil, err
	}
	record, err := chooseListed(s, c, location, slices.Clone(all))
	if err != nil {
		return nil, err
	}
	b := &chosenBackup{location: location, all: all, keys: keys, scope: cmp.Or(backupNamespace(s, c), record.Namespace)}
	others := b.latestOfOthers(record.Cluster)
	if len(others) > 0 { // before decrypting, because another cluster is a likely cause of a wrong key
		s.Warn([]string{location.name + " has backups of several clusters"})
		printCandidates(s, record, others)
	}

	if b.Backup, err = clusterbackup.Open(c.Context, location, record, keys.Parsed); err != nil {
		return nil, location.explain(err)
	}
	if namesBackup(c, location) {
		return b, nil
	}
	if err := b.checkAgainst(c.Context, others); err != nil {
		return nil, location.explain(err)
	}
	return b, nil
}

// namesBackup reports whether the user has chosen a backup by its ID.
func namesBackup(c *cli.Context, location *backupLocation) bool {
	id := cmp.Or(c.String("from"), location.id)
	return id != "" && id != "latest"
}

// covers reports whether a backup of a scope includes a namespace. An empty scope is the whole
// cluster.
func covers(scope, namespace string) bool { return scope == "" || scope == namespace }

// latestOfOthers returns the backups in scope of all other clusters, newest first. It omits those
// that a newer backup of the same cluster supersedes.
func (b *chosenBackup) latestOfOthers(cluster string) []*clusterbackup.Record {
	var latest []*clusterbackup.Record
	for _, listed := range b.all {
		r := listed.Record
		if r == nil || r.DataOnly || r.Cluster == cluster || !covers(b.scope, r.Namespace) && r.Namespace != "" {
			continue
		}
		namespace := cmp.Or(r.Namespace, b.scope)
		supersedes := func(newer *clusterbackup.Record) bool {
			return newer.Cluster == r.Cluster && covers(newer.Namespace, namespace)
		}
		if !slices.ContainsFunc(latest, supersedes) {
			latest = append(latest, r)
		}
	}
	return latest
}

func printCandidates(s *cmdutil.Session, chosen *clusterbackup.Record, others []*clusterbackup.Record) {
	describe := func(r *clusterbackup.Record) string {
		return fmt.Sprintf("cluster %.40s: backup %s of %s, %s", textutil.Sanitize(r.Cluster), r.ID, backupScope(r.Namespace), bytesize.BinaryWithUnit(r.Size()))
	}
	fmt.Fprintf(s.Stderr, "  %s (selected)\n", describe(chosen))
	for _, r := range others {
		note := ""
		if slices.Contains(chosen.RestoredFrom, r.Cluster) {
			note = " (the selected backup's cluster was restored from this one)"
		}
		fmt.Fprintf(s.Stderr, "  %s%s\n", describe(r), note)
	}
}

// checkAgainst returns an error unless the backup has all claims and host paths that the others have in
// scope. It ignores the clusters that the backup's cluster was restored from, because their data may have
// been deleted on purpose.
func (b *chosenBackup) checkAgainst(ctx context.Context, others []*clusterbackup.Record) error {
	names := savedClaimNames(&b.Contents)
	for i, other := range others {
		if slices.Contains(b.Record.RestoredFrom, other.Cluster) {
			continue
		}
		hint := fmt.Sprintf("add --from %s for the other cluster's backup, or --from %s for the newest", other.ID, b.Record.ID)
		claims, err := b.claimHashes(ctx, other)
		if cannotOpen(err) {
			return clierr.Usage(hint, "cannot check whether the newest backup lacks claims of another cluster: %v", err)
		}
		if err != nil {
			return err
		}

		has := other.HashClaims(names)
		lacking := slices.DeleteFunc(slices.Concat(claims, other.Missing), func(hash string) bool {
			superseded := slices.ContainsFunc(others[:i], func(newer *clusterbackup.Record) bool {
				return newer.Cluster == other.Cluster && other.InNamespace(hash, newer.Namespace)
			})
			inScope := b.scope == "" || other.InNamespace(hash, b.scope)
			return superseded || !inScope || slices.Contains(has, hash)
		})
		if len(lacking) > 0 {
			return clierr.Usage(hint, "the newest backup lacks %s, which another cluster had at %s; nothing was restored",
				b.describeHashes(ctx, other, lacking), other.Time.UTC().Format(time.RFC3339))
		}
		if n := b.countLackingPaths(other); n > 0 {
			return clierr.Usage(hint, "the newest backup lacks %s that another cluster had at %s; nothing was restored",
				pluralize(n, "host path"), other.Time.UTC().Format(time.RFC3339))
		}
	}
	return nil
}

// countLackingPaths counts the host paths of another backup that this one does not have. A record does not
// reveal the namespaces of its paths, so all of the other backup must be in scope.
func (b *chosenBackup) countLackingPaths(other *clusterbackup.Record) int {
	if !covers(b.scope, other.Namespace) {
		return 0
	}

	lacking := slices.Concat(other.Paths, other.MissingPaths)
	for _, p := range b.Contents.Paths() {
		own := other.HashPath(p.Node, p.Path)
		lacking = slices.DeleteFunc(lacking, func(hash string) bool { return hash == own })
	}
	return len(lacking)
}

// claimHashes returns the Claims of another backup. The record of release 0.4.0 or earlier does not
// list them, so that backup is decrypted, unless it has no volumes.
func (b *chosenBackup) claimHashes(ctx context.Context, r *clusterbackup.Record) ([]string, error) {
	isVolumes := func(f clusterbackup.File) bool { return strings.HasPrefix(f.Name, string(clusterbackup.Volumes)+"-") }
	if r.Claims != nil || !slices.ContainsFunc(r.Files, isVolumes) {
		return r.Claims, nil
	}
	for _, listed := range b.all {
		if listed.ID == r.ID && listed.Err != nil && !listed.Marked {
			return nil, listed.Err
		}
	}
	opened, err := clusterbackup.Open(ctx, b.location, r, b.keys.Parsed)
	if err != nil {
		return nil, err
	}
	return r.HashClaims(savedClaimNames(&opened.Contents)), nil
}

// describeHashes names some claims of another backup, or counts them if it cannot be decrypted.
func (b *chosenBackup) describeHashes(ctx context.Context, r *clusterbackup.Record, hashes []string) string {
	opened, err := clusterbackup.Open(ctx, b.location, r, b.keys.Parsed)
	if err != nil {
		return pluralize(len(hashes), "claim")
	}
	saved, missing, _ := opened.Contents.ClaimNames()
	isOther := func(claim string) bool { return !slices.Contains(hashes, r.HashClaim(claim)) }
	return abbreviateClaims(slices.DeleteFunc(slices.Concat(saved, missing), isOther))
}

// cannotOpen reports whether err concerns one backup, and not its destination.
func cannotOpen(err error) bool {
	return errors.Is(err, clusterbackup.ErrWrongKey) || errors.As(err, new(*clusterbackup.DamagedError))
}

// savedClaimNames returns the claims whose data a backup has, as NAMESPACE/NAME.
func savedClaimNames(contents *clusterbackup.Contents) []string {
	saved, _, _ := contents.ClaimNames()
	return saved
}
