package backup

import (
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// isBackupLocation reports whether name is a location of cluster backups rather than a claim or a
// file. A directory qualifies if it contains backups or if its name is not a valid claim name.
func isBackupLocation(c *cli.Context, name string) bool {
	if isBucket(name) || isSFTP(name) {
		return true
	}
	if info, err := os.Stat(name); err != nil || !info.IsDir() {
		return false
	}
	entries, _ := clusterbackup.Dir(name).List(c.Context)
	return len(entries) > 0 || name == "." || clusterbackup.IsID(name) || strings.ContainsAny(name, `/\`)
}

func verifyClusterBackup(s *cmdutil.Session, c *cli.Context) error {
	location, err := openBackupLocation(s, c)
	if err != nil {
		return err
	}
	keys, err := encryption.ReadKeys(c)
	if err != nil {
		return err
	}
	record, err := chooseBackup(s, c, location)
	if err != nil {
		return err
	}
	listHint := fmt.Sprintf("run \"%s\" to list the other backups", location.listCommand())
	size := bytesize.BinaryWithUnit(record.Size())
	files := len(record.Files)
	if record.Packs != nil {
		files += record.Packs.Count
	}
	// Only Check finds and marks every damaged pack.
	if len(keys.Parsed) == 0 || record.Packs != nil {
		if err := clusterbackup.Check(c.Context, location, record); err != nil {
			return location.explain(err)
		}
	}
	if len(keys.Parsed) == 0 {
		fmt.Fprintf(s.Text(), "%s: the checksums of %d files (%s) match; no restore was tested, and nothing was decrypted because no key was given\n", backupName(record), files, size)
		fmt.Fprintln(s.Stderr, "hint: add --passphrase-file FILE or --identity-file FILE to decrypt and check every part")
		return reportMarks(c.Context, s, location, record, nil, listHint)
	}
	backup, err := clusterbackup.Open(c.Context, location, record, keys.Parsed)
	if err != nil {
		return location.explain(err)
	}
	for _, part := range backup.Contents.Parts {
		if err := backup.Verify(c.Context, part); err != nil {
			return location.explain(err)
		}
		fmt.Fprintf(s.Text(), "%s: ok\n", textutil.Sanitize(part.String()))
	}
	recordVerification(c.Context, s, location, record)
	s.Warn(backup.Contents.Warnings)
	fmt.Fprintf(s.Text(), "%s of %s: decrypted and checked %s (%s)\n", backupName(record), backupScope(record.Namespace), backupSummary(&backup.Contents), size)
	return reportMarks(c.Context, s, location, record, &backup.Contents, listHint)
}
