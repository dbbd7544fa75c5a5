package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
)

// backupLocation is a directory, an SFTP server or a bucket that holds cluster backups.
type backupLocation struct {
	clusterbackup.Store
	name string
	id   string // set if the user gave the directory of a single backup
	// recordsOnly makes list skip the packs, for a command that needs only a few of them.
	recordsOnly bool
}

// Parallelism implements clusterbackup.DistantStore.
func (location *backupLocation) Parallelism() int {
	if distant, ok := location.Store.(clusterbackup.DistantStore); ok {
		return distant.Parallelism()
	}
	return 1
}

// listCommand returns the command that lists the backups.
func (location *backupLocation) listCommand() string {
	return "skein backup ls " + textutil.ShellQuote(location.name)
}

func isBucket(name string) bool { return strings.HasPrefix(name, "s3://") }

// remotePath matches the remote locations of other tools, such as s3:bucket, sftp:host:/dir and
// user@host:dir, and URLs with a missing slash. It does not match a Windows drive letter.
var remotePath = regexp.MustCompile(`^([\w.-]+@)?[\w.-]{2,}:`)

// checkLocalDirectory rejects a name that looks like a remote location but would be treated as a
// local path.
func checkLocalDirectory(name string) error {
	const invalidLocation = "%q is not a directory, sftp://USER@HOST/PATH or s3://BUCKET/PREFIX"
	info, err := os.Stat(name)
	switch {
	case name == "-" || strings.Contains(name, "://"):
		return clierr.Usage("", invalidLocation, name)
	case err == nil && !info.IsDir():
		return clierr.Usage("for a file, use \"skein snapshot\" or \"skein volume\"", invalidLocation, name)
	case err != nil && remotePath.MatchString(name):
		return clierr.Usage("for a local directory, use ./"+name, invalidLocation, name)
	}
	return nil
}

// bucketConfig reads the standard AWS environment variables.
func bucketConfig() (s3bucket.Config, error) {
	cfg := s3bucket.Config{
		Endpoint:  cmp.Or(os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL")),
		Region:    cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")),
		AccessKey: os.Getenv("AWS_ACCESS_KEY_ID"), SecretKey: os.Getenv("AWS_SECRET_ACCESS_KEY"), SessionToken: os.Getenv("AWS_SESSION_TOKEN"),
	}
	if style := os.Getenv(s3bucket.AddressingVariable); style != s3bucket.AddressingAuto {
		cfg.AddressingStyle = style
	}
	if cfg.AccessKey == "" || cfg.SecretKey == "" {
		return cfg, clierr.Usage("also set AWS_ENDPOINT_URL unless the bucket is on Amazon S3", "a bucket requires the environment variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	if file := os.Getenv("AWS_CA_BUNDLE"); file != "" {
		var err error
		if cfg.CABundle, err = os.ReadFile(file); err != nil {
			return cfg, clierr.Usage("set it to a file with PEM certificates", "AWS_CA_BUNDLE: %v", err)
		}
	}
	return cfg, nil
}

// openBackupLocation opens the location given as the command's only argument.
func openBackupLocation(s *cmdutil.Session, c *cli.Context) (*backupLocation, error) {
	if err := checkBackupNamespace(s); err != nil {
		return nil, err
	}
	switch {
	case c.Args().First() == "":
		return nil, clierr.MissingArg(c, "a directory, sftp://USER@HOST/PATH or s3://BUCKET/PREFIX")
	case c.NArg() > 1:
		return nil, clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	location := &backupLocation{name: c.Args().First()}
	trimmed := strings.TrimRight(filepath.ToSlash(location.name), "/")
	if i := strings.LastIndexByte(trimmed, '/'); clusterbackup.IsID(trimmed[i+1:]) {
		location.name = cmp.Or(trimmed[:i+1], ".")
		location.id = trimmed[i+1:]
	}
	if isSFTP(location.name) {
		var err error
		location.Store, err = openSFTP(s, c, location.name)
		return location, err
	}
	if !isBucket(location.name) {
		location.Store = clusterbackup.Dir(location.name)
		return location, checkLocalDirectory(location.name)
	}
	cfg, err := bucketConfig()
	if err != nil {
		return nil, err
	}
	cfg.Retrying = noteRetries(s)
	if location.Store, err = clusterbackup.OpenBucket(location.name, cfg); err != nil {
		return nil, clierr.Usage("", "%v", err)
	}
	return location, nil
}

// noteRetries returns a function that prints failed requests, at most one every few seconds.
func noteRetries(s *cmdutil.Session) func(error, time.Duration) {
	const interval = 5 * time.Second
	var (
		mu   sync.Mutex
		next time.Time
	)
	return func(err error, wait time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		if now := time.Now(); now.After(next) || wait > interval {
			next = now.Add(interval)
			text := strings.Join(strings.Fields(err.Error()), " ") // a proxy may respond with a page of HTML
			fmt.Fprintf(s.Stderr, "retrying in %s: %.300s\n", max(wait.Round(time.Second), time.Second), textutil.Sanitize(text))
		}
	}
}

// explain adds a hint to a storage or backup error.
func (location *backupLocation) explain(err error) error {
	var (
		bucket  *s3bucket.Error
		damaged *clusterbackup.DamagedError
	)
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case errors.Is(err, clusterbackup.ErrWrongKey):
		return clierr.Failed("use the passphrase that the backup was created with, or the age secret key for one of its recipients", "%v", err)
	case errors.As(err, &damaged), errors.Is(err, clusterbackup.ErrUnfinished):
		return clierr.Failed(fmt.Sprintf("run \"%s\" to list the other backups, then choose one with --from ID", location.listCommand()), "%v", err)
	case errors.Is(err, clusterbackup.ErrUnmarked), errors.Is(err, clusterbackup.ErrOtherDisk):
		return clierr.Failed("mount the disk and try again", "%v", err)
	case errors.Is(err, clusterbackup.ErrFull):
		return clierr.Failed(`free some space, for example with "skein backup rm", or use a larger disk`, "%v", err)
	case errors.As(err, &bucket):
		return clierr.Failed(bucket.Remedy(), "%v", err)
	}
	return err
}

func (location *backupLocation) list(ctx context.Context) ([]*clusterbackup.Listed, error) {
	list := clusterbackup.List
	if location.recordsOnly {
		list = clusterbackup.ListRecords
	}

	all, err := list(ctx, location)
	if errors.Is(err, fs.ErrNotExist) && !isBucket(location.name) {
		return nil, clierr.Failed("", "%s does not exist", location.name)
	}
	return all, location.explain(err)
}

// use returns the record of a backup that can be read. A pack that is only marked as damaged may
// have been repaired, or may not be needed, so reading the backup decides.
func (location *backupLocation) use(s *cmdutil.Session, b *clusterbackup.Listed) (*clusterbackup.Record, error) {
	switch {
	case b.Record != nil && b.Record.DataOnly:
		return nil, clierr.Failed("", "backup %s has no objects, so it is not a cluster backup", b.ID)
	case b.Marked:
		s.Warn([]string{b.Err.Error()})
		return b.Record, nil
	}
	return b.Record, location.explain(b.Err)
}

// checkBackupNamespace rejects an empty -n and more than one namespace. Other commands use the last
// -n and ignore an empty one, but a backup would then cover less or more than the user expects.
func checkBackupNamespace(s *cmdutil.Session) error {
	const hint = "run the command once for each namespace, or omit -n for the whole cluster"
	for _, namespace := range s.Namespaces {
		switch {
		case namespace == "":
			return clierr.Usage("omit -n for the whole cluster", "-n requires a namespace name")
		case namespace != s.Namespaces[0] || strings.Contains(namespace, ","):
			return clierr.Usage(hint, "-n accepts only one namespace")
		}
	}
	return nil
}

// backupNamespace returns the namespace that the command line names, or "" for the whole cluster.
// The namespace of a context or of SKEIN_NAMESPACE must not silently narrow a backup.
func backupNamespace(s *cmdutil.Session, c *cli.Context) string {
	if !s.NamespaceSet {
		return ""
	}
	return c.String("namespace")
}

// chooseBackup returns the backup selected by --from, or else the newest one that includes the
// namespace. It never skips a damaged backup, because restoring older data must be the user's
// choice.
func chooseBackup(s *cmdutil.Session, c *cli.Context, location *backupLocation) (*clusterbackup.Record, error) {
	all, err := location.list(c.Context)
	if err != nil {
		return nil, err
	}
	return chooseListed(s, c, location, all)
}

// chooseListed is chooseBackup for a result of location.list, which it modifies.
func chooseListed(s *cmdutil.Session, c *cli.Context, location *backupLocation, all []*clusterbackup.Listed) (*clusterbackup.Record, error) {
	listHint := fmt.Sprintf("run \"%s\" to list the backups", location.listCommand())
	if id := cmp.Or(c.String("from"), location.id); id != "" && id != "latest" {
		all = slices.DeleteFunc(all, func(b *clusterbackup.Listed) bool { return !strings.HasPrefix(b.ID, id) })
		switch len(all) {
		case 0:
			return nil, clierr.Failed(listHint, "%s has no backup %q", location.name, id)
		case 1:
			return location.use(s, all[0])
		}
		return nil, clierr.Usage(listHint, "%d backups have an ID that starts with %q", len(all), id)
	}
	namespace := backupNamespace(s, c)
	others := map[string]*clusterbackup.Listed{} // the newest backup of each other namespace
	for _, b := range all {
		switch {
		case errors.Is(b.Err, clusterbackup.ErrUnfinished):
			s.Warn([]string{b.Err.Error()})
		case b.Record == nil || b.Record.Namespace == "" || b.Record.Namespace == namespace:
			if namespace == "" && len(others) > 0 {
				s.Warn([]string{"using the newest backup of the whole cluster; there are newer backups of single namespaces"})
			}
			return location.use(s, b)
		case others[b.Record.Namespace] == nil:
			others[b.Record.Namespace] = b
		}
	}
	switch {
	case len(others) == 0:
		return nil, clierr.Failed("", "%s has no finished cluster backup", location.name)
	case namespace != "":
		return nil, clierr.Failed(listHint, "%s has no backup of namespace %q", location.name, namespace)
	case len(others) == 1:
		for _, b := range others {
			return location.use(s, b)
		}
	}
	return nil, clierr.Usage("choose a backup with -n NAMESPACE or --from ID", "%s has backups of %d namespaces but none of the whole cluster", location.name, len(others))
}

func backupScope(namespace string) string {
	if namespace == "" {
		return "the whole cluster"
	}
	return "namespace " + textutil.Sanitize(namespace)
}
