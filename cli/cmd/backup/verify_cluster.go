package backup

import (
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/bytesize"
	"github.com/skein-dev/skein/internal/clusterbackup"
)

// isBackupLocation distinguishes a place with cluster backups from the name of a claim or a file.
// A directory counts if it has backups, or if its name cannot be that of a claim.
func isBackupLocation(c *cli.Context, name string) bool {
	if isBucket(name) {
		return true
	}
	if info, err := os.Stat(name); err != nil || !info.IsDir() {
		return false
	}
	entries, _ := clusterbackup.Dir(name).List(c.Context)
	return len(entries) > 0 || name == "." || clusterbackup.IsID(name) || strings.ContainsAny(name, `/\`)
}

func verifyClusterBackup(s *cmdutil.Session, c *cli.Context) error {
	at, err := backupLocationOf(s, c)
	if err != nil {
		return err
	}
	keys, err := encryption.ReadKeys(c)
	if err != nil {
		return err
	}
	record, err := chooseBackup(s, c, at)
	if err != nil {
		return err
	}
	size := bytesize.BinaryWithUnit(record.Size())
	if len(keys.Parsed) == 0 {
		if err := clusterbackup.Check(c.Context, at, record); err != nil {
			return at.explain(err)
		}
		fmt.Fprintf(s.Stdout, "backup %s: the checksums of %d files (%s) match; no restore was tested, and without the key nothing was decrypted\n", record.ID, len(record.Files), size)
		fmt.Fprintln(s.Stderr, "hint: add --passphrase-file FILE or --identity-file FILE to decrypt and check every part")
		return nil
	}
	backup, err := clusterbackup.Open(c.Context, at, record, keys.Parsed)
	if err != nil {
		return at.explain(err)
	}
	for _, part := range backup.Contents.Parts {
		if err := backup.Verify(c.Context, part); err != nil {
			return at.explain(err)
		}
		fmt.Fprintf(s.Stdout, "%s: ok\n", textutil.Sanitize(part.String()))
	}
	s.Warn(backup.Contents.Warnings)
	fmt.Fprintf(s.Stdout, "backup %s of %s: decrypted and checked %s (%s)\n", record.ID, backupScope(record.Namespace), backupSummary(&backup.Contents), size)
	return nil
}
