package backup

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// excludePatterns omits empty patterns, so that an empty --exclude removes those of a schedule.
func excludePatterns(c *cli.Context) []string {
	return slices.DeleteFunc(slices.Clone(c.StringSlice("exclude")), func(pattern string) bool { return pattern == "" })
}

// printHostPaths lists the host paths that a schedule saves, and those that it leaves out.
func printHostPaths(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, schedule *skeinv1.BackupScheduleInfo) {
	survey, err := cluster.SurveyHostPaths(c.Context, &skeinv1.SurveyHostPathsRequest{Namespace: schedule.GetNamespace(), Exclude: schedule.GetExclude()})
	if err != nil {
		s.Warn([]string{"cannot list the host paths: " + err.Error()})
		return
	}

	for _, p := range survey.GetPaths() {
		fmt.Fprintf(s.Text(), "includes %s on %s (%s)\n", textutil.Sanitize(p.GetPath()), textutil.Sanitize(p.GetNode()), bytesize.BinaryWithUnit(p.GetBytes()))
	}
	for _, p := range survey.GetOmitted() {
		text := fmt.Sprintf("leaves out %s on %s: %s", p.GetPath(), p.GetNode(), p.GetReason())
		if p.GetHint() == "" {
			fmt.Fprintln(s.Text(), textutil.Sanitize(text))
			continue
		}
		s.Warn([]string{"the schedule " + text + "; " + p.GetHint()})
	}
}

// projectWarnings describes the data of projects that a backup has from several instants, or leaves out
// until the user decides.
func projectWarnings(contents *clusterbackup.Contents) (warnings []string) {
	for _, instant := range contents.SplitProjects() {
		warnings = append(warnings, "the services of project "+instant.Namespace+" have data from different times: "+instant.Split)
	}
	if paths := contents.UnfrozenPaths(); len(paths) > 0 {
		warnings = append(warnings, "not frozen: "+strings.Join(paths, ", ")+": the Pods could change the files while they were read")
	}
	for _, p := range contents.OmittedPaths {
		if p.Undecided {
			warnings = append(warnings, "left out: "+p.String()+": "+p.Reason+"; "+p.Hint)
		}
	}
	return warnings
}

// printProjects lists the pauses of a new backup, and the host paths that it leaves out on purpose.
func printProjects(s *cmdutil.Session, contents *clusterbackup.Contents) {
	for _, instant := range contents.Instants {
		if instant.Pause > 0 {
			fmt.Fprintf(s.Stderr, "paused project %s for %s\n", textutil.Sanitize(instant.Namespace), instant.Pause)
		}
	}
	for _, p := range contents.OmittedPaths {
		if !p.Undecided {
			fmt.Fprintln(s.Stderr, textutil.Sanitize("left out "+p.String()+": "+p.Reason))
		}
	}
}

// describeLastPaths returns sentences that name the other backups with the host paths that contents lacks.
// contents may be nil.
func describeLastPaths(all []*clusterbackup.Listed, contents *clusterbackup.Contents, now time.Time) (notes []string) {
	if contents == nil {
		return nil
	}

	for _, p := range contents.MissingPaths {
		i := slices.IndexFunc(all, func(b *clusterbackup.Listed) bool {
			return b.Err == nil && b.Record.Cluster == contents.Cluster && slices.Contains(b.Record.Paths, b.Record.HashPath(p.Node, p.Path))
		})
		if i >= 0 {
			notes = append(notes, fmt.Sprintf("the last good copy of %s is in backup %s (%s old)", p.String(), all[i].ID, textutil.Age(now.Sub(all[i].Record.Time))))
		}
	}
	return notes
}
