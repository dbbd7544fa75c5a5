package backup

import (
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

func backupRemoveCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "rm", ArgsUsage: "DESTINATION/ID", Usage: "delete a cluster backup",
		UsageText: "skein backup rm backups/2026-12-20T030000Z-5f3a9c",
		Description: "Also deletes the data that no other backup needs. Works without a cluster " +
			"or the encryption key. If a cluster is selected, its volumes then show the newest backup that remains in this destination.",
		Flags:  []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "delete the backup even if it is the only intact one, or appears to be running"}},
		Action: s.Action(removeClusterBackup),
	}
}

func removeClusterBackup(s *cmdutil.Session, c *cli.Context) error {
	location, err := openBackupLocation(s, c)
	if err != nil {
		return err
	}
	listHint := fmt.Sprintf("run \"%s\" to list the IDs", location.listCommand())
	if location.id == "" {
		return clierr.Usage(listHint, "%s does not end with a backup's ID", location.name)
	}
	all, err := location.list(c.Context)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(b *clusterbackup.Listed) bool { return b.ID == location.id })
	switch {
	case i < 0:
		return clierr.Failed(listHint, "%s has no backup %q", location.name, location.id)
	case c.Bool("force"):
	case all[i].Running(s.Now()):
		return clierr.Failed("add --force to delete it anyway", "backup %s %v", location.id, clusterbackup.ErrRunning)
	case all[i].Err == nil && !slices.ContainsFunc(all, func(b *clusterbackup.Listed) bool { return b.Err == nil && b != all[i] }):
		return clierr.Failed("add --force to delete it anyway", "backup %s is the only intact backup in %s", location.id, location.name)
	}

	deleted := false
	freed, err := clusterbackup.Remove(c.Context, location, []string{location.id}, s.Now(), func(b *clusterbackup.Listed) {
		fmt.Fprintf(s.Text(), "backup %s deleted\n", b.ID)
		deleted = deleted || b.ID == location.id
	})
	if deleted {
		forgetBackup(s, c, location, slices.Delete(all, i, i+1))
	}
	if freed > 0 {
		fmt.Fprintf(s.Text(), "deleted %s of packs that no other backup needs\n", bytesize.BinaryWithUnit(freed))
	}
	if errors.Is(err, clusterbackup.ErrRunning) {
		s.Warn([]string{fmt.Sprintf("unused packs remain until a later backup, because %v", err)})
		return nil
	}
	return location.explain(err)
}
