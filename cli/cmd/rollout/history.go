package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	none = "<none>"
	// maxListedImages limits the images in one row of the history.
	maxListedImages = 2
)

func projectFileFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "filename", Aliases: []string{"f"}, Usage: "select the project of the Compose file `FILE`"}
}

// connectToProject connects to the namespace of the selected Compose project.
func connectToProject(s *cmdutil.Session, c *cli.Context) (*client.Cluster, error) {
	name, err := projectflags.ProjectName(s, c)
	if err != nil {
		return nil, err
	}
	if name == "" && !s.NamespaceSet {
		return nil, clierr.MissingArg(c, "a Deployment, or a Compose project selected with -p or -f")
	}

	cluster, err := s.Connect(c)
	if err != nil {
		return nil, err
	}
	cluster.Namespace = cmp.Or(name, cluster.Namespace)
	return cluster, nil
}

// projectHistory lists the releases of a project, or describes one.
func projectHistory(s *cmdutil.Session, c *cli.Context) error {
	asJSON, err := cmdutil.WantJSON(c)
	if err != nil {
		return err
	}
	cluster, err := connectToProject(s, c)
	if err != nil {
		return err
	}
	resp, err := cluster.ListReleases(c.Context, &skeinv1.ListReleasesRequest{Namespace: cluster.Namespace})
	if err != nil {
		return err
	}
	s.WarnStale(resp.GetAgeMs(), "")
	if !asJSON {
		printHistoryNotes(s, resp)
	}

	releases := resp.GetReleases()
	if c.IsSet("revision") {
		number := int64(c.Int("revision"))
		i := slices.IndexFunc(releases, func(r *skeinv1.ReleaseInfo) bool { return r.GetNumber() == number })
		if i < 0 {
			return clierr.Failed(`run "skein rollout history" to list the releases`, "project %s has no release %d", cluster.Namespace, number)
		}
		if asJSON {
			return output.PrintMessage(s.Stdout, releases[i])
		}
		describeRelease(s, releases[i])
		return nil
	}
	if asJSON {
		return output.PrintMessage(s.Stdout, resp)
	}
	if len(releases) == 0 {
		fmt.Fprintf(s.Stderr, "project %s has no releases yet\n", textutil.Sanitize(cluster.Namespace))
		return nil
	}

	table := &output.Table{Columns: []string{"RELEASE", "AGE", "USER", "COMMIT", "OUTCOME", "DATA", "IMAGES", "DESCRIPTION"}, Now: s.Now}
	var rows [][]string
	for i, r := range releases {
		var previous *skeinv1.ReleaseInfo
		if i+1 < len(releases) {
			previous = releases[i+1]
		}
		rows = append(rows, table.FormatCells(&skeinv1.TableRow{Cells: []string{
			strconv.FormatInt(r.GetNumber(), 10), time.Unix(r.GetAt(), 0).UTC().Format(time.RFC3339), cmp.Or(r.GetUser(), none),
			shortCommit(r.GetCommit()), r.GetOutcome(), dataCell(s, r), changedImages(r, previous), cmp.Or(r.GetOrigin(), r.GetCommit().GetSubject(), none),
		}}))
	}
	return table.Print(s.Text(), !c.Bool("no-headers"), rows)
}

func printHistoryNotes(s *cmdutil.Session, resp *skeinv1.ListReleasesResponse) {
	notes := []string{resp.GetUndo(), resp.GetTrial()}
	for _, update := range resp.GetUpdates() {
		notes = append(notes, update.GetSummary())
	}

	for _, note := range notes {
		if note != "" {
			fmt.Fprintf(s.Stderr, "note: %s\n", textutil.Sanitize(note))
		}
	}
}

func shortCommit(commit *skeinv1.GitCommit) string {
	return cmp.Or(releaseplan.ShortCommit(commit), none)
}

// keptByUser is the reason for data that does not expire.
const keptByUser = "user"

func dataCell(s *cmdutil.Session, r *skeinv1.ReleaseInfo) string {
	if r.GetDataUntil() == 0 {
		return none
	}

	kept := "kept"
	if len(r.GetDirectoryProblems()) > 0 {
		kept = "partly kept"
	}
	if r.GetDataKeptAs() == keptByUser {
		return kept
	}
	return kept + " for " + textutil.Age(max(0, time.Unix(r.GetDataUntil(), 0).Sub(s.Now())))
}

// changedImages lists the images that a release has added to those of previous, which may be nil.
func changedImages(r, previous *skeinv1.ReleaseInfo) string {
	var names []string
	for _, image := range r.GetImages() {
		name := image.GetReference()
		if _, hex, ok := strings.Cut(image.GetDigest(), ":"); ok && !strings.Contains(name, "@") {
			name += "@" + hex[:min(len(hex), 12)]
		}
		unchanged := slices.ContainsFunc(previous.GetImages(), func(old *skeinv1.ReleaseImage) bool { return proto.Equal(old, image) })
		if !unchanged && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}

	switch {
	case len(r.GetImages()) == 0:
		return none
	case len(names) == 0:
		return "unchanged"
	case len(names) > maxListedImages:
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListedImages], ","), len(names)-maxListedImages)
	}
	return strings.Join(names, ",")
}

func formatTime(unix int64) string { return time.Unix(unix, 0).UTC().Format(time.DateTime) + " UTC" }

func describeRelease(s *cmdutil.Session, r *skeinv1.ReleaseInfo) {
	line := func(name, text string) {
		if text != "" {
			fmt.Fprintf(s.Stdout, "%-9s %s\n", name+":", textutil.Sanitize(text))
		}
	}

	line("Release", strconv.FormatInt(r.GetNumber(), 10))
	line("Time", formatTime(r.GetAt()))
	line("User", r.GetUser())
	line("Origin", r.GetOrigin())
	if commit := r.GetCommit(); commit.GetDirty() {
		line("Commit", commit.GetHash()+", with uncommitted changes")
	} else {
		line("Commit", commit.GetHash())
	}
	line("Subject", r.GetCommit().GetSubject())
	line("Outcome", r.GetOutcome())
	line("Trial", r.GetVerdict())
	line("Reason", r.GetProblem())
	line("Services", r.GetSummary())
	if r.GetDataKeptAs() == keptByUser {
		line("Data", "kept until you delete its snapshot")
	} else if r.GetDataUntil() > 0 {
		line("Data", "kept until "+formatTime(r.GetDataUntil()))
		line("Kept as", r.GetDataKeptAs())
	}
	for _, name := range r.GetSavedDirectories() {
		line("Saved", releaseplan.Quote(name))
	}
	for _, name := range slices.Sorted(maps.Keys(r.GetDirectoryProblems())) {
		line("Unsaved", releaseplan.DirectoryName(name)+", because "+r.GetDirectoryProblems()[name])
	}
	for _, image := range r.GetImages() {
		line("Image", strings.TrimSpace(image.GetService()+" "+image.GetReference()+" "+image.GetDigest()))
	}
}
