package backup

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/exclude"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// minBackupPassphrase is the minimum passphrase length in bytes. Snapshots have the same minimum.
const minBackupPassphrase = 12

func backupCreateCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "create", ArgsUsage: "DESTINATION", Usage: "back up objects, Secrets, volumes, host paths and pushed images",
		UsageText: `skein backup create /mnt/usb/skein --passphrase-file backup.pass

# Back up every day
skein backup create /mnt/usb/skein --passphrase-file backup.pass \
  --schedule @daily --keep 30d

# Back up one namespace over SFTP, without its caches
skein backup create sftp://ana@nas/backups -n shop \
  --exclude cache --passphrase-file backup.pass

# Back up to a bucket, and encrypt to an age public key
skein backup create s3://bucket/skein --recipient age1…`,
		Description: "DESTINATION is a directory, sftp://USER@HOST/PATH or s3://BUCKET/PREFIX. A backup stores only the " +
			"data that the destination lacks.\n\n" +
			"If some data cannot be read, the backup saves the rest, and the exit code is 1. It is also 1 if the " +
			"backup has saved a file that is damaged on its volume.\n\n" +
			"Requires the admin role. Only -n limits the backup to a namespace; the context's namespace " +
			"does not. For a bucket, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and also " +
			"AWS_ENDPOINT_URL unless the bucket is on Amazon S3. With --schedule, the cluster stores " +
			"these credentials and creates the backups itself, starting immediately. When you replace a " +
			"schedule, the flags that you omit keep their values.",
		Flags: append([]cli.Flag{
			encryption.PassphraseFlag("to encrypt the backup with; keep a copy outside the cluster"),
			&cli.StringSliceFlag{Name: "recipient", Usage: "encrypt the backup to the age public `KEY`; may be repeated"},
			&cli.BoolFlag{Name: "incremental", Usage: "has no effect, because every backup is incremental"},
			&cli.StringSliceFlag{Name: "exclude", KeepSpace: true, Usage: "leave out the files in host paths that match `PATTERN`, as in restic; may be repeated"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only the backup's ID"},
		}, scheduleFlags()...),
		Action: s.Action(createClusterBackup),
	}
}

// backupKeys holds the user's passphrase or recipients.
type backupKeys struct {
	passphrase string
	recipients []string
	encrypt    encryption.Encrypter
}

// newKey generates a backup key and encrypts it.
func (k *backupKeys) newKey() (clusterbackup.Key, error) { return clusterbackup.NewKey(k.encrypt) }

func readBackupKeys(c *cli.Context) (*backupKeys, error) {
	const hint = "create a passphrase with \"openssl rand -base64 24 >backup.pass\", and keep a copy outside the cluster"
	secret, err := encryption.ReadPassphrase(c)
	if err != nil {
		return nil, err
	}
	if secret != "" && len(secret) < minBackupPassphrase {
		return nil, clierr.Usage(hint, "the passphrase has %d characters; use at least %d", len(secret), minBackupPassphrase)
	}
	encrypt, err := encryption.New(secret, c.StringSlice("recipient"))
	if err != nil {
		return nil, err
	}
	if encrypt == nil {
		return nil, clierr.Usage(hint, "backups contain Secrets and must be encrypted: use --passphrase-file FILE or --recipient KEY")
	}
	return &backupKeys{passphrase: secret, recipients: c.StringSlice("recipient"), encrypt: encrypt}, nil
}

func createClusterBackup(s *cmdutil.Session, c *cli.Context) error {
	if _, err := exclude.Parse(excludePatterns(c)); err != nil {
		return clierr.Usage("", "--exclude: %v", err)
	}

	location, err := openBackupLocation(s, c)
	switch {
	case err != nil:
		return err
	case location.id != "":
		return clierr.Usage("use "+location.name, "%s is a single backup, not a backup destination", c.Args().First())
	case c.IsSet("schedule"):
		return scheduleClusterBackup(s, c, location)
	case c.IsSet("check-percent"):
		return clierr.Usage("", "--check-percent requires --schedule")
	case firstRetentionFlag(c) != "":
		return clierr.Usage("", "--%s requires --schedule; manual backups are never deleted automatically", firstRetentionFlag(c))
	}
	keys, err := readBackupKeys(c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	inc, err := keys.incremental(c.Context, cluster) // fails for a denied user, who must not mark the destination
	if err != nil {
		return err
	}
	if err := location.prepare(s, c); err != nil {
		return err
	}

	bar := s.NewBar("saving")
	opt := clusterbackup.Options{Time: s.Now(), Namespace: backupNamespace(s, c), Progress: bar.Set}
	if !c.Bool("quiet") {
		opt.Stored = func(p clusterbackup.Part, size int64) {
			bar.Reset()
			fmt.Fprintf(s.Stderr, "saved %s (%s)\n", textutil.Sanitize(p.String()), bytesize.BinaryWithUnit(size))
			bar.Describe("looking for changes")
		}
		opt.Waiting = func(reason string) {
			bar.Reset()
			fmt.Fprintln(s.Stderr, textutil.Sanitize(reason))
		}
	}
	record, contents, err := writeBackup(s, c, cluster, location, inc, opt)
	bar.Clear()
	if damaged := (*clusterbackup.DamagedError)(nil); errors.As(err, &damaged) {
		return clierr.Failed("check the storage and try again", "%s did not store the data correctly: %s; no backup was created", location.name, damaged.Reason)
	}
	if err != nil && c.Context.Err() != nil {
		fmt.Fprintln(s.Stderr, "interrupted; no backup was created")
	}
	if err != nil {
		return location.explain(err)
	}
	s.Warn(contents.Warnings)
	recordBackup(s, c, cluster, location, record, contents)
	if c.Bool("quiet") {
		fmt.Fprintln(s.Stdout, record.ID)
	} else {
		printProjects(s, contents)
		fmt.Fprintf(s.Text(), "%s of %s created in %s: %s, %s\n", backupName(record), backupScope(record.Namespace), location.name, backupSummary(contents), backupSize(record))
	}
	return reportMarks(c.Context, s, location, record, contents, missingHint(contents))
}

func backupSize(r *clusterbackup.Record) string {
	return fmt.Sprintf("%s (%s added)", bytesize.BinaryWithUnit(r.Size()), bytesize.BinaryWithUnit(r.Added()))
}

func forward(receive func() (*skeinv1.ExportClusterResponse, error), send func(*skeinv1.ExportClusterResponse) error) error {
	for {
		msg, err := receive()
		if errors.Is(err, io.EOF) {
			return nil // the writer detects a truncated export
		}
		if err == nil {
			err = send(msg)
		}
		if err != nil {
			return err
		}
	}
}

func backupSummary(contents *clusterbackup.Contents) string {
	volumes := 0
	for _, p := range contents.Of(clusterbackup.Volumes) {
		volumes += len(p.Claims)
	}

	kinds := []string{"objects", pluralize(volumes, "volume")}
	if paths := len(contents.Paths()); paths > 0 {
		kinds = append(kinds, pluralize(paths, "host path"))
	}
	kinds = append(kinds, pluralize(len(contents.Of(clusterbackup.Image)), "image"))
	return strings.Join(kinds, ", ")
}

func pluralize(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
