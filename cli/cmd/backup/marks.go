package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

// backupName names a backup in the result of a command.
func backupName(r *clusterbackup.Record) string {
	if r.Incomplete() {
		return "incomplete backup " + r.ID
	}
	return "backup " + r.ID
}

// abbreviateClaims joins the first few claims of a list.
func abbreviateClaims(claims []string) string {
	const limit = 3
	if len(claims) <= limit {
		return strings.Join(claims, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(claims[:limit], ", "), len(claims)-limit)
}

// describeMissing summarizes the data that an incomplete backup lacks. claims has the names of the
// missing claims, or is nil if the backup was not decrypted.
func describeMissing(r *clusterbackup.Record, claims []string) string {
	var missing []string
	if len(r.Missing) > 0 {
		missing = append(missing, cmp.Or(abbreviateClaims(claims), pluralize(len(r.Missing), "volume")))
	}
	if len(r.MissingPaths) > 0 {
		missing = append(missing, pluralize(len(r.MissingPaths), "host path"))
	}
	if r.MissingImages > 0 {
		missing = append(missing, pluralize(r.MissingImages, "image"))
	}
	return strings.Join(missing, " and ")
}

// missingHint returns the first hint on how to make missing data available, or "".
func missingHint(contents *clusterbackup.Contents) string {
	for _, m := range contents.Missing {
		if m.Hint != "" {
			return m.Hint
		}
	}
	for _, p := range contents.MissingPaths {
		if p.Hint != "" {
			return p.Hint
		}
	}
	if len(contents.MissingImages) > 0 {
		return contents.MissingImages[0].Hint
	}
	return ""
}

// reportMarks returns the errors of reportGaps and reportDamagedData.
func reportMarks(ctx context.Context, s *cmdutil.Session, location *backupLocation, r *clusterbackup.Record, contents *clusterbackup.Contents, hint string) error {
	gapsErr := reportGaps(ctx, s, location, r, contents, hint)
	damageErr := reportDamagedData(ctx, s, location, r, contents)
	return clierr.Join([]error{gapsErr, damageErr})
}

// reportGaps warns about the claims that were not frozen. If the backup is incomplete, it prints
// what is missing and where other backups have it, and returns an error with hint. contents is nil
// if the backup was not decrypted.
func reportGaps(ctx context.Context, s *cmdutil.Session, location *backupLocation, r *clusterbackup.Record, contents *clusterbackup.Contents, hint string) error {
	var missing, unfrozen []string
	if contents != nil {
		_, missing, unfrozen = contents.ClaimNames()
		s.Warn(projectWarnings(contents))
	}
	if len(r.Unfrozen) > 0 {
		s.Warn([]string{"not frozen: " + cmp.Or(strings.Join(unfrozen, ", "), pluralize(len(r.Unfrozen), "volume")) + ": the Pods could change the files while they were read"})
	}
	if !r.Incomplete() {
		return nil
	}

	if contents != nil {
		for _, m := range contents.Missing {
			claims := m.Namespace + "/" + strings.Join(m.Claims, ", "+m.Namespace+"/")
			s.Warn([]string{"not saved: " + claims + ": " + m.Reason})
		}
		for _, p := range contents.MissingPaths {
			s.Warn([]string{"not saved: " + p.String() + ": " + p.Reason})
		}
		for _, m := range contents.MissingImages {
			s.Warn([]string{"not saved: " + m.Reason})
		}
	}

	all, err := location.list(ctx)
	if err != nil {
		s.Warn([]string{"cannot look for the missing data in other backups: " + err.Error()})
	} else {
		notes := describeLastCopies(all, r, missing, s.Now())
		for _, note := range append(notes, describeLastPaths(all, contents, s.Now())...) {
			fmt.Fprintln(s.Stderr, "note: "+textutil.Sanitize(note))
		}
	}
	return clierr.Failed(hint, "backup %s is incomplete: it lacks %s", r.ID, describeMissing(r, missing))
}

// describeLastCopies returns sentences that name the other backups with the data that r lacks.
// missing has the names of its missing claims, if they are known.
func describeLastCopies(all []*clusterbackup.Listed, r *clusterbackup.Record, missing []string, now time.Time) (notes []string) {
	name := func(b *clusterbackup.Listed) string {
		return fmt.Sprintf("backup %s (%s old)", b.ID, textutil.Age(now.Sub(b.Record.Time)))
	}
	clusters := append([]string{r.Cluster}, r.RestoredFrom...)
	related := slices.DeleteFunc(slices.Clone(all), func(b *clusterbackup.Listed) bool {
		return b.Err != nil || !slices.Contains(clusters, b.Record.Cluster)
	})
	newest := func(match func(*clusterbackup.Record) bool) *clusterbackup.Listed {
		if i := slices.IndexFunc(related, func(b *clusterbackup.Listed) bool { return match(b.Record) }); i >= 0 {
			return related[i]
		}
		return nil
	}

	var formats []string // in the order of their first claims
	claims := map[string][]string{}
	for _, claim := range missing {
		namespace, _, _ := strings.Cut(claim, "/")
		unlisted := func(o *clusterbackup.Record) bool {
			return o.Claims == nil && (o.Namespace == "" || o.Namespace == namespace)
		}
		format := "no other backup in this destination has the data of %s"
		if b := clusterbackup.LastWith(related, "", claim); b != nil {
			format = "the last good copy of %s is in " + name(b)
		} else if b := newest(unlisted); b != nil {
			format = "the data of %s may be in " + name(b) + ", which does not list its claims"
		}
		if claims[format] == nil {
			formats = append(formats, format)
		}
		claims[format] = append(claims[format], claim)
	}
	for _, format := range formats {
		notes = append(notes, fmt.Sprintf(format, strings.Join(claims[format], ", ")))
	}

	hasImages := func(o *clusterbackup.Record) bool {
		return o.MissingImages == 0 && (o.Namespace == "" || o.Namespace == r.Namespace)
	}
	if b := newest(hasImages); b != nil && r.MissingImages > 0 {
		notes = append(notes, "the last backup that lacks no image is "+name(b))
	}
	return notes
}
