package volume

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/releasewatch"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// backupCommands returns the "skein volume" commands for backup and restore.
func backupCommands(s *cmdutil.Session) []*cli.Command {
	return []*cli.Command{
		{
			Name: "backup", ArgsUsage: "CLAIM [FILE|DIRECTORY/|-]", Usage: "create a point-in-time backup of a claim while its Pods run",
			UsageText: `skein volume backup data data.tar.zst

# Name the file after the claim and the time
skein volume backup data backups/

# Encrypt and write to standard output
skein volume backup data - --recipient age1… | ssh …

# Back up to the claim's own bucket (see docs/reference/volume-backups.md)
skein volume backup data`,
			Description: "For regular backups, use \"skein backup create\", which also saves objects " +
				"and Secrets, and always encrypts. This command saves only the data of volumes.\n\n" +
				"Claims that share a Pod are saved at one instant, in one zstd-compressed tar file. Store it " +
				"securely, or encrypt it; \"age -d\" decrypts it.\n\n" +
				"An existing file is replaced once the new backup is complete, unless it is a newer backup " +
				"or another claim's. Encrypted files cannot be checked and are always replaced. A backup with " +
				"damaged files replaces no file: it is written to FILE.damaged, and the exit code is 1.",
			Flags: []cli.Flag{
				&cli.BoolFlag{Name: "force", Usage: "replace the file even if its data is newer or from another claim"},
				&cli.BoolFlag{Name: "only", Usage: "when writing to a file, save only this claim and omit the other claims that its Pods use"},
				&cli.StringSliceFlag{Name: "recipient", Usage: "encrypt the file to the age public `KEY`; may be repeated"},
				encryption.PassphraseFlag("to encrypt the file with"),
				&cli.StringFlag{Name: "remains", Usage: "save the data that was left on `NODE` by a failover"},
				&cli.BoolFlag{Name: "full", Usage: "when writing to a bucket, create a full backup even if an incremental one is possible"},
				cmdutil.QuietFlag(),
			},
			Action: s.Action(backupVolume),
		},
		{
			Name: "backups", ArgsUsage: "CLAIM", Usage: "list the backups that contain a claim, even if the claim was deleted",
			UsageText: "skein volume backups data",
			Description: "Lists the volume backups in the claim's own bucket, and then the cluster backups in the " +
				"destinations of the backup schedules. The commands that restore each kind follow on standard error.",
			Action: s.Action(listBackups),
		},
		{
			Name: "restore", ArgsUsage: "CLAIM [FILE|- [CHANGES]]", Usage: "restore a claim from a backup, creating it if needed",
			UsageText: `skein volume restore data data.tar.zst

# Restore a claim that is in use, and restart its Pods
skein volume restore data data.tar.zst --replace

# Restore into a new claim named copy
skein volume restore copy data.tar.zst

# Restore from the bucket ("skein volume backups data" lists the IDs)
skein volume restore data --from 2026-12-20T030000Z

# Restore from the bucket into another claim
skein volume restore copy --from data/2026-12-20T030000Z`,
			Description: "Reads the backups of \"skein volume backup\"; for a cluster backup, use \"skein backup " +
				"restore\". The claim changes only once all data has been restored. Claims that were backed " +
				"up together are restored together, unless you restore under a different name. The old data " +
				"is kept for seven days or until its disk is 90% full, and is listed by \"skein volume ls\". " +
				"On a terminal, restoring another claim's backup over existing data needs confirmation.",
			Flags: append([]cli.Flag{
				&cli.StringFlag{Name: "from", Usage: "restore backup `ID` from the bucket; use CLAIM/ID for a backup of another claim in the namespace"},
				&cli.BoolFlag{Name: "replace", Usage: "restore a claim that is in use, and restart its Pods"},
				&cli.BoolFlag{Name: "force", Aliases: []string{"yes", "y"}, Usage: "do not ask for confirmation if the backup is of another claim"},
				&cli.BoolFlag{Name: "only", Usage: "restore only this claim and omit the other claims in the backup"},
				&cli.BoolFlag{Name: "node-is-off", Usage: "with --replace, confirm that the unreachable node where the Pods ran is powered off"},
				&cli.StringFlag{Name: "node", Usage: "restore to the node `NAME` (default: a node where the claim's Pods can run and mount their other claims)"},
				encryption.PassphraseFlag("that the backup was encrypted with"),
				&cli.StringFlag{Name: "identity-file", Usage: "`FILE` with the age secret key that decrypts the backup"},
			}, cmdutil.WaitFlags()...),
			Action: s.Action(restoreVolume),
		},
	}
}

// backupClient returns a backup client and the namespace of the claim.
func backupClient(s *cmdutil.Session, c *cli.Context) (*client.Cluster, string, error) {
	cluster, err := target.ConnectForClaims(s, c, c.Args().First())
	if err != nil {
		return nil, "", err
	}
	return cluster, cluster.Namespace, nil
}

func backupVolume(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return clierr.MissingArg(c, "a claim")
	case c.NArg() > 2:
		return clierr.UnexpectedArg(c, c.Args().Get(2))
	}
	claim, dest := c.Args().Get(0), c.Args().Get(1)
	encrypt, err := encryption.FromFlags(c)
	if err != nil {
		return err
	}
	switch {
	case dest == "" && encrypt != nil:
		return clierr.Usage("", "--recipient and --passphrase-file require a file; the encryption keys for a bucket are configured in a Secret")
	case dest == "" && c.IsSet("remains"):
		return clierr.Usage("", "--remains requires a file, so that data left by a failover is not mixed with the claim's backups in the bucket")
	case dest == "" && c.Bool("only"):
		return clierr.Usage("", "--only requires a file; a backup to a bucket always includes all claims that are used by the same Pods")
	case dest != "" && c.Bool("full"):
		return clierr.Usage("", "--full only applies to a bucket; a file is always a full backup")
	}
	cluster, ns, err := backupClient(s, c)
	if err != nil {
		return err
	}
	if _, err := releasewatch.AwaitTrial(c.Context, s, cluster, ns); err != nil {
		return err
	}

	if dest == "" {
		stopProgress := pollProgress(c.Context, s, "saving", func(ctx context.Context) (action string, done, total int64) {
			req := &skeinv1.GetBackupProgressRequest{Namespace: ns, Claim: claim}
			progress, _ := cluster.GetBackupProgress(ctx, req) // the backup reports its own errors
			return "saving", progress.GetBytesRead(), progress.GetBytesTotal()
		})
		out, err := cluster.RunBackup(c.Context, &skeinv1.RunBackupRequest{Namespace: ns, Claim: claim, Full: c.Bool("full")})
		stopProgress()
		if err != nil {
			return err
		}
		s.Warn(out.GetNotices())
		fmt.Fprintf(s.Text(), "%s: %s, %s\n", textutil.Sanitize(out.GetBackup().GetId()), backupKind(out.GetBackup()), bytesize.BinaryWithUnit(out.GetBackup().GetSize()))
		for _, name := range out.GetBackup().GetGroup() {
			other := out.GetOthers()[name]
			fmt.Fprintf(s.Stderr, "also backed up %s, from the same point in time: %s, %s\n", textutil.Sanitize(name), backupKind(other), bytesize.BinaryWithUnit(other.GetSize()))
		}
		return storedDamageError(ns, claim, out)
	}
	guard := &overwriteGuard{}
	receive := func(w io.Writer) (*skeinv1.SavedVolume, error) {
		stream, err := cluster.SaveVolume(c.Context, &skeinv1.SaveVolumeRequest{Namespace: ns, Claim: claim, Remains: c.String("remains"), Group: !c.Bool("only")})
		if err != nil {
			return nil, err
		}
		defer func() { _ = stream.Close() }() // the stream has ended or is no longer needed

		bar := s.NewBar("saving")
		defer bar.Clear()
		next := func() (*skeinv1.SaveVolumeResponse, error) {
			msg, err := stream.Receive()
			if msg.GetBytesRead() > 0 {
				bar.Set(msg.GetBytesRead(), msg.GetBytesTotal())
			}
			return msg, err
		}
		return receiveVolume(w, guard.wrap(next), encrypt)
	}
	if dest == "-" {
		saved, err := receive(s.RawStdout)
		if err != nil {
			return err
		}
		s.Warn(saved.GetNotices())
		printSavedOthers(s.Stderr, "the backup", saved)
		return savedDamageError(saved)
	}
	if info, err := os.Stat(dest); strings.HasSuffix(dest, "/") || err == nil && info.IsDir() {
		dest = filepath.Join(dest, claim+"-"+s.Now().UTC().Format("2006-01-02T150405Z")+".tar.zst")
		if encrypt != nil {
			dest += ".age"
		}
	}
	if !c.Bool("force") {
		guard = newOverwriteGuard(dest)
		guard.only = c.Bool("only")
	}
	saved, err := saveToFile(dest, receive)
	if errors.Is(err, errSetAside) {
		s.Warn([]string{dest + " was not replaced, because the new backup has damaged data"})
		dest += damagedSuffix
		err = nil
	}
	if err != nil {
		return err
	}
	s.Warn(saved.GetNotices())
	fmt.Fprintf(s.Text(), "%s contains %s as of %s: %s, %s\n", dest, textutil.Sanitize(claim), time.UnixMilli(saved.GetMomentUnixMs()).UTC().Format(time.RFC3339), textutil.Files(saved.GetFiles()), bytesize.BinaryWithUnit(saved.GetBytes()))
	printSavedOthers(s.Text(), dest, saved)
	return savedDamageError(saved)
}

func printSavedOthers(w io.Writer, file string, saved *skeinv1.SavedVolume) {
	for _, other := range saved.GetOthers() {
		_, name, _ := strings.Cut(other.GetClaim(), "/")
		fmt.Fprintf(w, "%s also contains %s, from the same point in time: %s, %s\n", file, textutil.Sanitize(name), textutil.Files(other.GetFiles()), bytesize.BinaryWithUnit(other.GetBytes()))
	}
}

// receiveVolume streams an archive to w and verifies that it is complete and intact.
func receiveVolume(w io.Writer, receive func() (*skeinv1.SaveVolumeResponse, error), encrypt encryption.Encrypter) (*skeinv1.SavedVolume, error) {
	finish := func() error { return nil }
	if encrypt != nil {
		encrypted, err := encrypt(w)
		if err != nil {
			return nil, err
		}
		w = encrypted
		finish = encrypted.Close
	}
	hash := sha256.New()
	for {
		msg, err := receive()
		if errors.Is(err, io.EOF) {
			return nil, clierr.Failed("try again", "the connection closed before all data was received")
		}
		if err != nil {
			return nil, err
		}
		hash.Write(msg.GetChunk())
		if _, err := w.Write(msg.GetChunk()); err != nil {
			return nil, clierr.Unreadable(err)
		}
		if saved := msg.GetSaved(); saved != nil {
			if !bytes.Equal(saved.GetSha256(), hash.Sum(nil)) {
				return nil, clierr.Failed("try again", "the data was corrupted in transit")
			}
			return saved, finish()
		}
	}
}

// saveToFile writes a backup to the file name atomically. It reads the new file back and verifies
// it before replacing any existing file. It may return errSetAside.
func saveToFile(name string, receive func(io.Writer) (*skeinv1.SavedVolume, error)) (saved *skeinv1.SavedVolume, err error) {
	var dataErr error // an error in the data, as opposed to a file error
	err = atomicfile.ReplaceShared(name, func(file *os.File) error {
		written, read := sha256.New(), sha256.New()
		if saved, dataErr = receive(io.MultiWriter(file, written)); dataErr != nil {
			return dataErr
		}
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if _, err := io.Copy(read, file); err != nil {
			return err
		}
		if !bytes.Equal(written.Sum(nil), read.Sum(nil)) {
			dataErr = clierr.Failed("", "%s: the data read back differs from the data written", name)
			return dataErr
		}
		return setAsideIfDamaged(file, name, saved)
	})
	if errors.Is(err, errSetAside) {
		return saved, errSetAside
	}
	if err != nil && dataErr == nil {
		if pathErr := (*fs.PathError)(nil); errors.As(err, &pathErr) {
			err = &fs.PathError{Op: pathErr.Op, Path: name, Err: pathErr.Err} // hide the name of the temporary file
		}
		err = clierr.Unreadable(err)
	}
	return saved, cmp.Or(dataErr, err)
}

func backupKind(b *skeinv1.StoredBackup) string {
	if b.GetBase() != "" {
		return "changes since " + textutil.Sanitize(b.GetBase())
	}
	return "full"
}

func backupStatus(b *skeinv1.StoredBackup) string {
	switch {
	case b.GetProblem() != "":
		return "damaged: " + textutil.Sanitize(b.GetProblem())
	case b.GetDamagedData():
		return damagedDataStatus
	case b.GetUnfrozen() && b.GetUnchecked():
		return "unchecked, not frozen"
	case b.GetUnfrozen():
		return "ok, not frozen"
	case b.GetUnchecked():
		return "unchecked"
	}
	return "ok"
}
