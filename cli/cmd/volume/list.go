package volume

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/text/bytesize"
	"github.com/skein-dev/skein/internal/text/fold"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// listVolumes prints a table of volumes by claim. With -o, -l or -q it lists PersistentVolume
// objects instead.
func listVolumes(s *cmdutil.Session, c *cli.Context) error {
	if c.String("output") != "" || c.String("selector") != "" || c.Bool("quiet") {
		return listing.ListKind(s, c, "persistentvolumes")
	}
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	request := &skeinv1.ListVolumesRequest{}
	if c.IsSet("namespace") && !c.Bool("all-namespaces") {
		request.Namespace = cluster.Namespace
	}
	resp, err := cluster.ListVolumes(c.Context, request)
	if connect.CodeOf(err) == connect.CodePermissionDenied && request.GetNamespace() == "" && !c.Bool("all-namespaces") {
		request.Namespace = cluster.Namespace // the user may be limited to this namespace
		resp, err = cluster.ListVolumes(c.Context, request)
	}
	if err != nil {
		return err
	}
	s.Warn(resp.GetNotices())
	if len(resp.GetVolumes()) == 0 {
		fmt.Fprintln(s.Stderr, "no volumes")
		return nil
	}
	folded := ""
	if s.OutTTY && !c.Bool("deleted") {
		resp.Volumes, folded = foldDeleted(resp.GetVolumes())
	}
	var rows [][]string
	for _, v := range resp.GetVolumes() {
		rows = append(rows, []string{
			textutil.Sanitize(resource.ClaimName(v)), textutil.OrNone(v.GetNode()) + nodeStatusSuffix(v.GetNodeStatus()), bytesize.BinaryWithUnit(v.GetSizeBytes()), usedText(v), copiesText(s, v), volumeStatus(s, v),
		})
	}
	table := &output.Table{Columns: []string{"CLAIM", "NODE", "SIZE", "USED", "COPY", "STATUS"}, Now: s.Now}
	// Add the BACKUP column only if there are backups. Scripts may rely on STATUS being the last
	// column otherwise.
	if slices.ContainsFunc(resp.GetVolumes(), func(v *skeinv1.VolumeInfo) bool { return v.GetBackup() != nil }) {
		table.Columns = append(table.Columns, "BACKUP")
		for i, v := range resp.GetVolumes() {
			rows[i] = append(rows[i], backupText(s, v.GetBackup()))
		}
	}
	addSnapshotsColumn(table, rows, resp.GetVolumes())
	if err := table.Print(s.Text(), !c.Bool("no-headers"), rows); err != nil {
		return err
	}
	if folded != "" {
		fmt.Fprintln(s.Text(), folded)
	}
	explainMarks(s, resp.GetVolumes())
	return nil
}

// explainMarks prints the error of each replica that the table marks with (!). On a terminal, it folds
// similar ones.
func explainMarks(s *cmdutil.Session, volumes []*skeinv1.VolumeInfo) {
	var lines []string
	namespaces := map[string]bool{}
	for _, v := range volumes {
		lines = append(lines, markedProblems(v)...)
		namespaces[v.GetNamespace()] = true
	}

	folds := func(namespace string) bool { return s.OutTTY && namespaces[namespace] }
	for _, g := range fold.Groups(fold.Messages(lines), folds) {
		fmt.Fprintln(s.Stderr, "(!) "+textutil.Sanitize(lines[g.First]))
		if len(g.Others) > 0 {
			fmt.Fprintln(s.Stderr, "    and "+textutil.Sanitize(g.Summary))
		}
	}
}

func markedProblems(v *skeinv1.VolumeInfo) (lines []string) {
	claim := resource.ClaimName(v)
	if problem := v.GetMirror().GetProblem(); problem != "" {
		lines = append(lines, claim+" has too few current copies: "+problem)
	}
	if problem := v.GetMirror().GetRevertProblem(); problem != "" {
		lines = append(lines, claim+": the revert makes no progress: "+problem)
	}
	for _, c := range v.GetCopies() {
		if c.GetProblem() != "" {
			lines = append(lines, claim+": cannot update the replica on "+c.GetNode()+": "+c.GetProblem())
		}
	}
	return lines
}

// sizeText returns a volume's size, and what limits it.
func sizeText(v *skeinv1.VolumeInfo) string {
	size := bytesize.BinaryWithUnit(v.GetSizeBytes())
	switch device := v.GetMirror().GetDeviceBytes(); {
	case device > 0:
		return size + " requested; not enforced, limited by the disks and by a file system of " + bytesize.BinaryWithUnit(device)
	case v.GetLimitBytes() > 0, v.GetMirror() != nil:
		return size + ", enforced by the file system"
	case v.GetMeasured():
		return size + " requested; not enforced, limited only by the disk"
	}
	return size
}

func usedText(v *skeinv1.VolumeInfo) string {
	deleted := v.GetKeptUntil() > 0 || v.GetRemoving()
	switch {
	case !v.GetMeasured():
		return "-"
	case v.GetSizeBytes() <= 0, deleted && v.GetMirror().GetThin(): // the size of an image, not of its files
		return bytesize.BinaryWithUnit(v.GetUsedBytes())
	}
	usable := min(v.GetSizeBytes(), cmp.Or(v.GetLimitBytes(), v.GetSizeBytes())) // a file system needs a part of the size
	return fmt.Sprintf("%s (%d%%)", bytesize.BinaryWithUnit(v.GetUsedBytes()), 100*v.GetUsedBytes()/usable)
}

// nodeStatusSuffix returns a marker for an unavailable node, such as " (lost)".
func nodeStatusSuffix(status string) string {
	if status == "" {
		return ""
	}
	return " (" + strings.ToLower(textutil.Sanitize(status)) + ")"
}

// copiesText returns the node and age of each replica.
func copiesText(s *cmdutil.Session, v *skeinv1.VolumeInfo) string {
	if v.GetMirror() != nil {
		return mirrorsText(v.GetMirror())
	}
	var out []string
	for _, c := range v.GetCopies() {
		node := textutil.Sanitize(c.GetNode()) + nodeStatusSuffix(c.GetNodeStatus())
		text := node + ": none yet"
		if c.GetAt() > 0 {
			text = node + ": " + textutil.Age(s.Now().Sub(time.Unix(c.GetAt(), 0))) + " old"
		}
		if c.GetProblem() != "" {
			text += " (!)"
		}
		out = append(out, text)
	}
	return textutil.OrNone(strings.Join(out, ", "))
}

// backupText returns the age of the last backup and its state.
func backupText(s *cmdutil.Session, b *skeinv1.VolumeBackupInfo) string {
	if b == nil {
		return "-"
	}
	text := "none"
	if b.GetAt() > 0 {
		text = textutil.Age(s.Now().Sub(time.Unix(b.GetAt(), 0))) + " ago"
	}
	if b.GetState() != "" {
		text += " (" + textutil.Sanitize(b.GetState()) + ")"
	}
	return text
}

// describeBackup returns the last backup, its verification and any problem.
func describeBackup(b *skeinv1.VolumeBackupInfo) string {
	text := cmp.Or(textutil.Sanitize(b.GetId()), "none yet")
	if b.GetVerifiedAt() > 0 {
		text += "; last verified " + formatDate(b.GetVerifiedAt())
		if !b.GetRestoreTested() {
			text += ", without a test restore"
		}
	}
	if b.GetProblem() != "" {
		text += "; " + textutil.Sanitize(b.GetProblem())
	}
	switch id := textutil.Sanitize(b.GetClusterBackup()); {
	case id == "":
	case b.GetId() == "" && b.GetProblem() == "":
		return "cluster backup " + id
	default:
		text += "; cluster backup " + id
	}
	return text
}

func volumeStatus(s *cmdutil.Session, v *skeinv1.VolumeInfo) string {
	switch pods := v.GetPods(); {
	case v.GetRemoving():
		return "deleted, being removed"
	case v.GetKeptUntil() > 0:
		until := time.Unix(v.GetKeptUntil(), 0).UTC()
		text := releaseText(v, until)
		if until.Year() < retainedYear {
			text += ", kept for " + textutil.Age(until.Sub(s.Now())) + " more"
		}
		return text + " as " + textutil.Sanitize(shortID(v.GetVolume()))
	case v.GetPhase() == "Terminating" && len(pods) == 1:
		return "will be deleted when pod/" + textutil.Sanitize(pods[0]) + " has stopped"
	case v.GetPhase() == "Terminating":
		return "will be deleted when its Pods have stopped"
	case v.GetMirror().GetRevertProblem() != "":
		return "reverting to a snapshot (!)"
	case v.GetMirror().GetRevert() != "":
		return "reverting to a snapshot"
	case v.GetMovingTo() != "":
		return "moving to " + textutil.Sanitize(v.GetMovingTo())
	case v.GetMirror() != nil && slices.Contains([]string{"Lost", "removed", "no data"}, v.GetNodeStatus()):
		return "waiting for node " + textutil.Sanitize(v.GetNode()) + ` or a failover; see "skein status"`
	case primaryRestored(v.GetMirror()):
		return `disk was restored; waiting for a failover; see "skein status"`
	case primaryFull(v.GetMirror()):
		return `writes wait for disk space; see "skein status"`
	case v.GetNodeStatus() == "Lost", v.GetNodeStatus() == "removed":
		return "waiting for node " + textutil.Sanitize(v.GetNode()) + ` or for "skein volume failover"`
	case v.GetNodeStatus() == "no data" && slices.ContainsFunc(v.GetCopies(), func(c *skeinv1.VolumeCopyInfo) bool { return c.GetAt() > 0 }):
		return `data missing; waiting for "skein volume failover"`
	case v.GetNodeStatus() == "no data", v.GetPhase() == spec.PhaseLost && v.GetMine():
		return `data missing; waiting for "skein volume restore"`
	case v.GetPhase() == spec.PhaseLost:
		return "waiting for persistentvolume " + textutil.Sanitize(v.GetVolume())
	case v.GetVolume() == "":
		return "waiting for a Pod to use it"
	case len(pods) == 1:
		return "used by pod/" + textutil.Sanitize(pods[0])
	case len(pods) > 1:
		return fmt.Sprintf("used by %d Pods", len(pods))
	case v.GetPhase() != "Bound":
		return textutil.Sanitize(v.GetPhase())
	}
	return "not in use"
}

func describeVolume(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a claim")
	}
	cluster, err := target.ConnectForClaims(s, c, c.Args().Slice()...)
	if err != nil {
		return err
	}
	names := c.Args().Slice()
	resp, err := cluster.ListVolumes(c.Context, &skeinv1.ListVolumesRequest{Namespace: cluster.Namespace, Claims: names, Snapshots: true})
	if err != nil {
		return err
	}
	s.Warn(resp.GetNotices())
	var failures []error
	for i, name := range names {
		found := slices.DeleteFunc(slices.Clone(resp.GetVolumes()), func(v *skeinv1.VolumeInfo) bool { return v.GetClaim() != name })
		if len(found) == 0 {
			missing := clierr.Failed(`run "skein volume ls" to list claims, including deleted claims that can be recovered`, "persistentvolumeclaim %q not found in namespace %s", name, cluster.Namespace)
			failures = append(failures, target.SuggestClaim(s, c, cluster, missing, name))
			continue
		}
		for j, v := range found {
			if i+j > 0 {
				fmt.Fprintln(s.Stdout)
			}
			printVolume(s, v)
			if v.GetKeptUntil() > 0 || v.GetRemoving() {
				continue
			}
			text, err := cluster.Describe(c.Context, &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: cluster.Namespace, Name: name}})
			if err != nil {
				failures = append(failures, err)
				continue
			}
			fmt.Fprintln(s.Stdout)
			s.PrintText(text)
		}
	}
	return clierr.Join(failures)
}

// printVolume prints the details of a volume. The caller adds the claim's description.
func printVolume(s *cmdutil.Session, v *skeinv1.VolumeInfo) {
	line := func(name, text string) {
		fmt.Fprintf(s.Text(), "%-9s %s\n", name+":", s.QualifyIn(v.GetNamespace(), text))
	}
	line("Data", textutil.Sanitize(resource.ClaimName(v))+", "+volumeStatus(s, v))
	line("Volume", textutil.OrNone(v.GetVolume()))
	line("Node", textutil.OrNone(v.GetNode())+nodeStatusSuffix(v.GetNodeStatus()))
	line("Size", sizeText(v))
	if resize := v.GetMirror().GetResize(); resize != "" {
		line("Resize", textutil.Sanitize(resize))
	}
	used := usedText(v)
	if v.GetFiles() > 0 {
		used += fmt.Sprintf(", %d files", v.GetFiles())
	}
	if bytes := v.GetMirror().GetSnapshotBytes(); bytes > 0 {
		used += "; snapshots use another " + bytesize.BinaryWithUnit(bytes) + " of the node's disk"
	}
	line("Used", used)
	if len(v.GetPods()) > 0 {
		line("Pods", textutil.Sanitize(strings.Join(v.GetPods(), ", ")))
	}
	printMirror(line, v.GetMirror())
	printSnapshots(s, line, v)
	for _, replica := range v.GetCopies() {
		node := textutil.Sanitize(replica.GetNode()) + nodeStatusSuffix(replica.GetNodeStatus())
		text := node + ", none yet"
		if replica.GetAt() > 0 {
			text = fmt.Sprintf("%s, as of %s, %s old, %s", node, formatDate(replica.GetAt()), textutil.Age(s.Now().Sub(time.Unix(replica.GetAt(), 0))), bytesize.BinaryWithUnit(replica.GetBytes()))
		}
		if replica.GetProblem() != "" {
			text += "; cannot update: " + textutil.Sanitize(replica.GetProblem())
		}
		line("Copy", text)
	}
	if v.GetBackup() != nil {
		line("Backup", describeBackup(v.GetBackup()))
	}
	for _, old := range v.GetRemains() {
		line("Remains", remainsText(v, old))
	}
	if until := v.GetKeptUntil(); until > 0 && !v.GetRemoving() {
		text := "until " + formatDate(until) + ", or until its disk is 90% full; run \"skein volume undelete " + textutil.Sanitize(v.GetClaim()) + " --volume " + textutil.Sanitize(v.GetVolume()) + `" to recover the data`
		if v.GetDiscarded() {
			text += "; a new claim with the same name starts empty"
		}
		line("Kept", text)
	}
}

func formatDate(seconds int64) string {
	return time.Unix(seconds, 0).UTC().Format("2006-01-02 15:04 MST")
}
