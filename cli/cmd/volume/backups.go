package volume

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func listBackups(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return clierr.MissingArg(c, "a claim")
	case c.NArg() > 1:
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	claim := c.Args().First()
	cluster, ns, err := backupClient(s, c)
	if err != nil {
		return err
	}
	out, err := cluster.ListBackups(c.Context, &skeinv1.ListBackupsRequest{Namespace: ns, Claim: claim, ClusterBackups: true})
	if err != nil {
		return err
	}

	s.Warn(out.GetClusterBackups().GetNotices())
	inCluster := dropMissing(s, claim, out.GetClusterBackups().GetBackups())
	if len(out.GetBackups())+len(inCluster) == 0 {
		where := cmp.Or(out.GetTarget(), "the destinations of the backup schedules")
		fmt.Fprintf(s.Stderr, "no backups of %s found in %s\n", textutil.Sanitize(claim), textutil.Sanitize(where))
		return nil
	}

	// Scripts pass the ID in the first row to "skein volume restore", so volume backups come first.
	var rows [][]string
	age := func(unixMs int64) string { return textutil.Age(s.Now().Sub(time.UnixMilli(unixMs))) }
	for _, b := range out.GetBackups() {
		rows = append(rows, []string{
			textutil.Sanitize(b.GetId()), age(b.GetMomentUnixMs()), bytesize.BinaryWithUnit(b.GetSize()), backupKind(b), textutil.Sanitize(b.GetVolume()),
			textutil.OrNone(strings.Join(b.GetGroup(), ",")), backupStatus(b),
		})
	}
	for _, b := range inCluster {
		kind := "cluster backup"
		if b.GetInherited() {
			kind += " of the original"
		}
		rows = append(rows, []string{textutil.Sanitize(b.GetId()), age(b.GetTimeUnixMs()), "-", kind, "-", "-", clusterBackupStatus(b)})
	}
	table := output.Table{Columns: []string{"ID", "AGE", "SIZE", "HOLDS", "VOLUME", "WITH", "STATUS"}, Now: s.Now}
	if err := table.Print(s.Text(), true, rows); err != nil {
		return err
	}

	for _, note := range restoreNotes(ns, claim, len(out.GetBackups()) > 0, inCluster) {
		fmt.Fprintln(s.Stderr, "note: "+textutil.Sanitize(s.Qualify(note)))
	}
	return nil
}

// dropMissing returns the backups that have the claim's data, and warns about the others.
func dropMissing(s *cmdutil.Session, claim string, all []*skeinv1.ClaimClusterBackup) []*skeinv1.ClaimClusterBackup {
	newest := slices.IndexFunc(all, (*skeinv1.ClaimClusterBackup).GetMissing)
	if newest < 0 {
		return all
	}

	saved := slices.DeleteFunc(slices.Clone(all), (*skeinv1.ClaimClusterBackup).GetMissing)
	text := fmt.Sprintf("%s could not be saved in the cluster backup %s", claim, all[newest].GetId())
	if earlier := len(all) - len(saved) - 1; earlier > 0 {
		text += fmt.Sprintf(", or in %d more", earlier)
	}
	s.Warn([]string{text})
	return saved
}

func clusterBackupStatus(b *skeinv1.ClaimClusterBackup) string {
	switch {
	case b.GetProblem() != "":
		return "damaged: " + textutil.Sanitize(b.GetProblem())
	case b.GetDamagedData():
		return damagedDataStatus
	case b.GetUnlisted():
		return "unchecked: not found in a schedule's destination"
	case b.GetUncertain():
		return "unchecked: may lack the claim"
	case b.GetUnfrozen():
		return "ok, not frozen"
	}
	return "ok"
}

// restoreNotes explains how to restore each kind of backup in a listing.
func restoreNotes(namespace, claim string, hasVolumeBackups bool, inCluster []*skeinv1.ClaimClusterBackup) []string {
	var notes []string
	if hasVolumeBackups {
		notes = append(notes, fmt.Sprintf(`to restore a volume backup, run "skein volume restore %s --from ID --replace"`, claim))
	}
	if slices.ContainsFunc(inCluster, (*skeinv1.ClaimClusterBackup).GetUncertain) {
		notes = append(notes, "the backups of release 0.4.0 and earlier reveal their claims only when they are decrypted")
	}
	if len(inCluster) == 0 {
		return notes
	}

	var destinations []string
	for _, b := range inCluster {
		if d := b.GetDestination(); d != "" && !slices.Contains(destinations, d) {
			destinations = append(destinations, d)
		}
	}
	source := "SOURCE"
	switch len(destinations) {
	case 0:
		notes = append(notes, "SOURCE is the directory or bucket of a cluster backup; an administrator has it, and the passphrase")
	case 1:
		source = textutil.ShellQuote(destinations[0])
	default:
		notes = append(notes, "SOURCE is one of "+strings.Join(destinations, ", ")+`; "skein backup ls SOURCE" lists its backups`)
	}

	command := fmt.Sprintf("skein backup restore %s --from ID -n %s --passphrase-file FILE", source, namespace)
	return append(notes,
		fmt.Sprintf(`to get files from a cluster backup, run "%s --path %s:PATH --to LOCAL"`, command, claim),
		fmt.Sprintf(`to restore all objects and volumes of the namespace from it and set aside their newer data, run "%s --replace"`, command),
	)
}
