package volume

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func listSnapshots(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, claim string) error {
	resp, err := cluster.ListVolumeSnapshots(c.Context, &skeinv1.ListVolumeSnapshotsRequest{Namespace: cluster.Namespace, Claim: claim})
	if err != nil {
		return err
	}
	snapshots := resp.GetSnapshots()

	switch {
	case c.String("output") == "json":
		return printSnapshotsJSON(s, snapshots)
	case c.Bool("quiet"):
		for _, snapshot := range snapshots {
			fmt.Fprintln(s.Stdout, textutil.Sanitize(snapshot.GetName()))
		}
		return nil
	case len(snapshots) == 0:
		fmt.Fprintln(s.Stderr, "no snapshots")
		return nil
	}

	var rows [][]string
	var warnings []string
	for _, snapshot := range snapshots {
		rows = append(rows, snapshotRow(s, snapshot))
		if problem := snapshot.GetProblem(); problem != "" {
			warnings = append(warnings, "snapshot "+snapshot.GetName()+" cannot return "+releaseplan.DirectoryName(claim)+", because "+problem)
		} else if snapshot.GetUnavailable() {
			warnings = append(warnings, "snapshot "+snapshot.GetName()+" is unavailable, because no node that has it is ready")
		}
	}
	table := &output.Table{Columns: []string{"NAME", "AGE", "SIZE", "NODES", "REASON", "EXPIRES", "CLAIMS", "KEPT-AS"}, Now: s.Now}
	if err := table.Print(s.Text(), !c.Bool("no-headers"), rows); err != nil {
		return err
	}
	s.Warn(warnings)
	return nil
}

// snapshotRow returns cells without spaces, so that scripts can split the lines.
func snapshotRow(s *cmdutil.Session, snapshot *skeinv1.VolumeSnapshotInfo) []string {
	size := "-"
	if snapshot.GetMeasured() {
		size = bytesize.BinaryWithUnit(snapshot.GetBytes())
	}
	expires := "-"
	if snapshot.GetExpires() > 0 {
		expires = textutil.Age(time.Unix(snapshot.GetExpires(), 0).Sub(s.Now()))
	}

	covered := slices.Clone(snapshot.GetClaims())
	for _, path := range snapshot.GetDirectories() {
		covered = append(covered, strings.ReplaceAll(releaseplan.Quote(path), " ", `\x20`))
	}

	return []string{
		snapshot.GetName(), ageOf(s, snapshot.GetAt()), size, textutil.OrNone(strings.Join(snapshot.GetNodes(), ",")),
		snapshot.GetReason(), expires, textutil.OrNone(strings.Join(covered, ",")), cmp.Or(snapshot.GetKeptAs(), "-"),
	}
}

func ageOf(s *cmdutil.Session, seconds int64) string {
	return textutil.Age(s.Now().Sub(time.Unix(seconds, 0)))
}

// snapshotJSON is a snapshot in the output of -o json.
type snapshotJSON struct {
	Name      string    `json:"name"`
	Time      time.Time `json:"time"`
	Bytes     *int64    `json:"bytes,omitempty"` // nil if it is unknown
	Nodes     []string  `json:"nodes"`
	Available bool      `json:"available"`
	Reason    string    `json:"reason"`
	Expires   time.Time `json:"expires,omitzero"`
	Claims    []string  `json:"claims"`
	KeptAs    string    `json:"keptAs,omitempty"`
	Paths     []string  `json:"paths,omitempty"`
	Problem   string    `json:"problem,omitempty"`
}

func printSnapshotsJSON(s *cmdutil.Session, snapshots []*skeinv1.VolumeSnapshotInfo) error {
	items := []snapshotJSON{}
	for _, snapshot := range snapshots {
		item := snapshotJSON{
			Name: snapshot.GetName(), Time: time.Unix(snapshot.GetAt(), 0).UTC(), Available: !snapshot.GetUnavailable(), Reason: snapshot.GetReason(),
			Nodes: append([]string{}, snapshot.GetNodes()...), Claims: append([]string{}, snapshot.GetClaims()...), // never null
			KeptAs: snapshot.GetKeptAs(), Paths: snapshot.GetDirectories(), Problem: snapshot.GetProblem(),
		}
		if snapshot.GetMeasured() {
			item.Bytes = &snapshot.Bytes
		}
		if snapshot.GetExpires() > 0 {
			item.Expires = time.Unix(snapshot.GetExpires(), 0).UTC()
		}
		items = append(items, item)
	}

	encoder := json.NewEncoder(s.Stdout)
	encoder.SetIndent("", "    ")
	if err := encoder.Encode(map[string]any{"items": items}); err != nil {
		return fmt.Errorf("write output: %w", err)
	}
	return nil
}

// addSnapshotsColumn adds the disk space of snapshots to the table of "volume ls", if there is any.
// USED keeps describing the file system, of which snapshots are not a part.
func addSnapshotsColumn(table *output.Table, rows [][]string, volumes []*skeinv1.VolumeInfo) {
	if !slices.ContainsFunc(volumes, func(v *skeinv1.VolumeInfo) bool { return v.GetMirror().GetSnapshotBytes() > 0 }) {
		return
	}

	table.Columns = append(table.Columns, "SNAPSHOTS")
	for i, v := range volumes {
		cell := "-"
		if bytes := v.GetMirror().GetSnapshotBytes(); bytes > 0 {
			cell = bytesize.BinaryWithUnit(bytes)
		}
		rows[i] = append(rows[i], cell)
	}
}

// printSnapshots prints the lines of "volume describe" about a revert and the snapshots.
func printSnapshots(s *cmdutil.Session, line func(name, text string), v *skeinv1.VolumeInfo) {
	if text := v.GetMirror().GetRevert(); text != "" {
		if problem := v.GetMirror().GetRevertProblem(); problem != "" {
			text += "; no progress: " + problem
		}
		line("Revert", textutil.Sanitize(text))
	}

	for _, snapshot := range v.GetSnapshots() {
		text := snapshot.GetName() + ", " + ageOf(s, snapshot.GetAt()) + " old"
		if snapshot.GetMeasured() {
			text += ", " + bytesize.BinaryWithUnit(snapshot.GetBytes())
		}
		if nodes := snapshot.GetNodes(); len(nodes) > 0 {
			text += ", on " + strings.Join(nodes, " and ")
		}
		if snapshot.GetUnavailable() {
			text += " (unavailable)"
		}
		if snapshot.GetExpires() > 0 {
			text += "; kept until " + formatDate(snapshot.GetExpires()) + " (reason: " + snapshot.GetReason() + ")"
		}
		line("Snapshot", textutil.Sanitize(text))
	}
}
