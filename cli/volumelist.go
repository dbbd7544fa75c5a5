package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/internal/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// listVolumes shows volumes as people see them. In every other form they are the
// PersistentVolumes of the API.
func (s *session) listVolumes(c *cli.Context) error {
	if c.String("output") != "" || c.String("selector") != "" || c.Bool("quiet") {
		return s.listKind(c, "persistentvolumes")
	}
	if c.Args().Present() {
		return tooMany(c, c.Args().First())
	}
	cluster, err := s.connect(c)
	if err != nil {
		return err
	}
	request := &skeinv1.ListVolumesRequest{}
	if c.IsSet("namespace") && !c.Bool("all-namespaces") {
		request.Namespace = cluster.namespace
	}
	answer, err := cluster.ListVolumes(c.Context, request)
	if older(err) {
		return s.listKind(c, "persistentvolumes")
	}
	if err != nil {
		return err
	}
	s.warn(answer.GetNotices())
	if len(answer.GetVolumes()) == 0 {
		fmt.Fprintln(s.stderr, "no volumes")
		return nil
	}
	var rows [][]string
	for _, v := range answer.GetVolumes() {
		rows = append(rows, []string{
			clean(claimText(v)), orNone(v.GetNode()) + away(v.GetNodeStatus()), bytesize.BinaryWithUnit(v.GetSizeBytes()), usedText(v), s.copiesText(v), s.volumeStatus(v),
		})
	}
	table := &grid{columns: []string{"CLAIM", "NODE", "SIZE", "USED", "COPY", "STATUS"}, now: s.now}
	// Without backups STATUS stays the last column, which scripts may rely on.
	if slices.ContainsFunc(answer.GetVolumes(), func(v *skeinv1.VolumeInfo) bool { return v.GetBackup() != nil }) {
		table.columns = append(table.columns, "BACKUP")
		for i, v := range answer.GetVolumes() {
			rows[i] = append(rows[i], s.backupText(v.GetBackup()))
		}
	}
	if err := table.write(s.stdout, !c.Bool("no-headers"), rows); err != nil {
		return err
	}
	s.explainMarks(answer.GetVolumes())
	return nil
}

// explainMarks says why copies are marked by (!).
func (s *session) explainMarks(volumes []*skeinv1.VolumeInfo) {
	for _, v := range volumes {
		for _, c := range v.GetCopies() {
			if c.GetProblem() != "" {
				fmt.Fprintf(s.stderr, "(!) %s: no newer copy on %s: %s\n", clean(claimText(v)), clean(c.GetNode()), clean(c.GetProblem()))
			}
		}
	}
}

// older tells whether the leader has a build without a call.
func older(err error) bool {
	var answer *connect.Error
	return errors.As(err, &answer) && answer.Code() == connect.CodeUnimplemented
}

func orNone(text string) string {
	if text == "" {
		return "-"
	}
	return clean(text)
}

func claimText(v *skeinv1.VolumeInfo) string {
	if v.GetClaim() == "" {
		return "(" + v.GetVolume() + ")"
	}
	return v.GetNamespace() + "/" + v.GetClaim()
}

func usedText(v *skeinv1.VolumeInfo) string {
	switch {
	case !v.GetMeasured():
		return "-"
	case v.GetSizeBytes() <= 0:
		return bytesize.BinaryWithUnit(v.GetUsedBytes())
	}
	return fmt.Sprintf("%s (%d%%)", bytesize.BinaryWithUnit(v.GetUsedBytes()), 100*v.GetUsedBytes()/v.GetSizeBytes())
}

// away marks a node that is not there: " (lost)".
func away(status string) string {
	if status == "" {
		return ""
	}
	return " (" + strings.ToLower(clean(status)) + ")"
}

// copiesText says where the newest copies are and how old.
func (s *session) copiesText(v *skeinv1.VolumeInfo) string {
	var out []string
	for _, c := range v.GetCopies() {
		node := clean(c.GetNode()) + away(c.GetNodeStatus())
		text := node + ": none yet"
		if c.GetAt() > 0 {
			text = node + ": " + age(s.now().Sub(time.Unix(c.GetAt(), 0))) + " old"
		}
		if c.GetProblem() != "" {
			text += " (!)"
		}
		out = append(out, text)
	}
	return orNone(strings.Join(out, ", "))
}

// backupText returns the age of the last backup and its state.
func (s *session) backupText(b *skeinv1.VolumeBackupInfo) string {
	if b == nil {
		return "-"
	}
	text := "none"
	if b.GetAt() > 0 {
		text = age(s.now().Sub(time.Unix(b.GetAt(), 0))) + " ago"
	}
	if b.GetState() != "" {
		text += " (" + clean(b.GetState()) + ")"
	}
	return text
}

// describeBackup returns the last backup, its verification and any problem.
func describeBackup(b *skeinv1.VolumeBackupInfo) string {
	text := cmp.Or(clean(b.GetId()), "none yet")
	if b.GetVerifiedAt() > 0 {
		text += "; last verified " + dateOf(b.GetVerifiedAt())
		if !b.GetRestoreTested() {
			text += ", without a test restore"
		}
	}
	if b.GetProblem() != "" {
		text += "; " + clean(b.GetProblem())
	}
	return text
}

// phaseLost is that of a claim whose volume is missing.
const phaseLost = "Lost"

func (s *session) volumeStatus(v *skeinv1.VolumeInfo) string {
	switch pods := v.GetPods(); {
	case v.GetRemoving():
		return "deleted, being removed"
	case v.GetKeptUntil() > 0:
		until := time.Unix(v.GetKeptUntil(), 0).UTC()
		text := endOf(v, until)
		if until.Year() < retainedYear {
			text += ", kept for " + age(until.Sub(s.now())) + " more"
		}
		return text + " as " + clean(shortID(v.GetVolume()))
	case v.GetPhase() == "Terminating" && len(pods) == 1:
		return "being deleted, once pod/" + clean(pods[0]) + " has ended"
	case v.GetPhase() == "Terminating":
		return "being deleted, once its Pods have ended"
	case v.GetMovingTo() != "":
		return "moving to " + clean(v.GetMovingTo())
	case v.GetNodeStatus() == "Lost", v.GetNodeStatus() == "removed":
		return "waits for node " + clean(v.GetNode()) + ", or for \"skein volume failover\""
	case v.GetNodeStatus() == "no data" && slices.ContainsFunc(v.GetCopies(), func(c *skeinv1.VolumeCopyInfo) bool { return c.GetAt() > 0 }):
		return "has no data here; waits for \"skein volume failover\""
	case v.GetNodeStatus() == "no data", v.GetPhase() == phaseLost && v.GetMine():
		return "has no data here; waits for \"skein volume restore\""
	case v.GetPhase() == phaseLost:
		return "waits for persistentvolume " + clean(v.GetVolume())
	case v.GetVolume() == "":
		return "waits for a Pod that uses it"
	case len(pods) == 1:
		return "used by pod/" + clean(pods[0])
	case len(pods) > 1:
		return fmt.Sprintf("used by %d Pods", len(pods))
	case v.GetPhase() != "Bound":
		return clean(v.GetPhase())
	}
	return "not in use"
}

func (s *session) describeVolume(c *cli.Context) error {
	if !c.Args().Present() {
		return missing(c, "a claim")
	}
	cluster, err := s.connectForClaims(c, c.Args().Slice()...)
	if err != nil {
		return err
	}
	names := c.Args().Slice()
	answer, err := cluster.ListVolumes(c.Context, &skeinv1.ListVolumesRequest{Namespace: cluster.namespace, Claims: names})
	if err != nil {
		return err
	}
	s.warn(answer.GetNotices())
	var failures []error
	for i, name := range names {
		found := slices.DeleteFunc(slices.Clone(answer.GetVolumes()), func(v *skeinv1.VolumeInfo) bool { return v.GetClaim() != name })
		if len(found) == 0 {
			failures = append(failures, failed("\"skein volume ls\" lists the claims, and what is kept of deleted ones", "persistentvolumeclaim %q not found in namespace %s", name, cluster.namespace))
			continue
		}
		for j, v := range found {
			if i+j > 0 {
				fmt.Fprintln(s.stdout)
			}
			s.printVolume(v)
			if v.GetKeptUntil() > 0 || v.GetRemoving() {
				continue
			}
			text, err := cluster.Describe(c.Context, &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: cluster.namespace, Name: name}})
			if err != nil {
				failures = append(failures, err)
				continue
			}
			fmt.Fprintln(s.stdout)
			s.printText(text)
		}
	}
	return joinFailures(failures)
}

// printVolume tells of the data; what the claim says of itself follows.
func (s *session) printVolume(v *skeinv1.VolumeInfo) {
	line := func(name, text string) { fmt.Fprintf(s.stdout, "%-9s %s\n", name+":", text) }
	line("Data", clean(claimText(v))+", "+s.volumeStatus(v))
	line("Volume", orNone(v.GetVolume()))
	line("Node", orNone(v.GetNode())+away(v.GetNodeStatus()))
	size := bytesize.BinaryWithUnit(v.GetSizeBytes())
	switch {
	case v.GetLimitBytes() > 0:
		size += ", which the file system enforces"
	case v.GetMeasured():
		size += " asked for; the disk alone bounds it"
	}
	line("Size", size)
	used := usedText(v)
	if v.GetFiles() > 0 {
		used += fmt.Sprintf(", %d files", v.GetFiles())
	}
	line("Used", used)
	if len(v.GetPods()) > 0 {
		line("Pods", clean(strings.Join(v.GetPods(), ", ")))
	}
	for _, copied := range v.GetCopies() {
		node := clean(copied.GetNode()) + away(copied.GetNodeStatus())
		text := node + ", none yet"
		if copied.GetAt() > 0 {
			text = fmt.Sprintf("%s, of %s, %s old, %s", node, dateOf(copied.GetAt()), age(s.now().Sub(time.Unix(copied.GetAt(), 0))), bytesize.BinaryWithUnit(copied.GetBytes()))
		}
		if copied.GetProblem() != "" {
			text += "; no newer one: " + clean(copied.GetProblem())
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
		text := "until " + dateOf(until) + ", or until its disk is 90% full; \"skein volume undelete " + clean(v.GetClaim()) + " --volume " + clean(v.GetVolume()) + "\" brings it back"
		if v.GetDiscarded() {
			text += ", a new claim of its name does not"
		}
		line("Kept", text)
	}
}

func dateOf(seconds int64) string { return time.Unix(seconds, 0).UTC().Format("2006-01-02 15:04 MST") }
