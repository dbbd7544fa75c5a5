package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/extract"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// extractOptions are the flags of "skein backup restore --path".
type extractOptions struct {
	// userPath is a path as in a Compose file. If it is set, locate derives claim and request.Path from it.
	userPath string
	claim    string
	hostPath *clusterbackup.SavedPath // has the files instead of a claim; may be nil
	request  extract.Request
	keys     encryption.Keys
	quiet    bool
}

// clusterOnlyFlags are the flags of "skein backup restore" that do not apply to --path.
var clusterOnlyFlags = []string{"into", "allow-egress", "skip-existing", "dry-run", "no-verify", "no-wait", "timeout", "node", "yes"}

func parseExtractOptions(c *cli.Context) (*extractOptions, error) {
	const example = "for example, --path ./data/wiki.db --to ., or --path data:uploads/logo.png --to ."
	opt := &extractOptions{quiet: c.Bool("quiet")}
	var claim, name string
	if isUserPath(c.String("path")) {
		opt.userPath = c.String("path")
	} else {
		claim, name, _ = strings.Cut(c.String("path"), ":")
	}

	switch {
	case !c.IsSet("path"):
		return nil, clierr.Usage(example, "--to requires --path")
	case opt.userPath != "":
	case claim == "" || name == "":
		return nil, clierr.Usage(example+`; the path "." selects all files`, `--path must start with ".", "/" or "~", or be CLAIM:PATH`)
	case strings.Contains(claim, "/"):
		return nil, clierr.Usage("select the namespace with -n", "%q is not the name of a claim", claim)
	case slices.Contains(strings.Split(name, "/"), ".."):
		return nil, clierr.Usage("the path is relative to the volume's root", `the path must not contain ".."`)
	}
	if c.String("to") == "" || c.String("to") == "-" {
		return nil, clierr.Usage(example, "--path requires --to with a local file or directory")
	}
	for _, flag := range clusterOnlyFlags {
		if c.IsSet(flag) {
			return nil, clierr.Usage("", "--%s cannot be used with --path", flag)
		}
	}

	keys, err := encryption.ReadKeys(c)
	if err != nil {
		return nil, err
	}
	if len(keys.Parsed) == 0 {
		return nil, clierr.Usage("", "backups are encrypted: use --passphrase-file FILE or --identity-file FILE")
	}

	opt.claim = claim
	opt.keys = keys
	opt.request = extract.Request{Path: strings.TrimPrefix(path.Clean("/"+name), "/"), To: c.String("to"), Replace: c.Bool("replace")}
	return opt, nil
}

// extractPath copies one path of a volume or a host path to the local file system. It does not connect to a cluster.
func extractPath(s *cmdutil.Session, c *cli.Context, location *backupLocation) error {
	opt, err := parseExtractOptions(c)
	if err != nil {
		return err
	}
	out := s.Text()
	if opt.quiet {
		out = io.Discard
	}

	location.recordsOnly = true
	b, err := openChosenBackup(s, c, location, opt.keys)
	if err != nil {
		return err
	}
	part, err := b.locate(s, c, opt)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "using backup %s of %s, from %s\n", b.Record.ID, backupScope(b.Record.Namespace), b.Record.Time.UTC().Format(time.RFC3339))
	if part.Unfrozen {
		s.Warn([]string{"the " + part.String() + " was read without a freeze, so its files may be from different points in time"})
	}

	volume, err := extract.Open(c.Context, b.Backup, part, opt.claim)
	if err != nil {
		return location.explain(err)
	}
	note := func(text string) { fmt.Fprintln(s.Stderr, "note: "+textutil.Sanitize(text)) }
	if !volume.Indexed() {
		note(b.describeFullRead(part))
	}

	if opt.hostPath != nil && opt.hostPath.File { // it has the name of its target if it was a link
		opt.request.Path, err = volume.OnlyFile()
		if err != nil {
			return location.explain(err)
		}
	}
	opt.request.Notice = note
	result, err := volume.Extract(c.Context, opt.request)
	if err != nil {
		return b.explainExtract(c.Context, opt, err)
	}
	if opt.hostPath != nil {
		if err := b.extractInnerPaths(c.Context, opt, result); err != nil {
			return err
		}
	}

	if len(result.Outside) > 0 {
		note("these symbolic links may point outside the copy: " + abbreviateClaims(quoteAll(result.Outside)))
	}
	fmt.Fprintf(s.Text(), "%s extracted to %s: %s, %s\n",
		opt.source(), textutil.Sanitize(result.Target), pluralize(result.Files, "file"), bytesize.BinaryWithUnit(result.Bytes))
	if result.Failed > 0 {
		return clierr.Failed("extract the path on Linux, or extract each skipped file with its own --path and --to",
			"%s could not be created on this computer", pluralize(result.Failed, "file"))
	}
	if opt.hostPath != nil {
		return b.checkInnerPaths(opt)
	}
	return b.checkExtracted(opt)
}

// locate returns the part with the requested path. It may select an earlier backup.
func (b *chosenBackup) locate(s *cmdutil.Session, c *cli.Context, opt *extractOptions) (clusterbackup.Part, error) {
	if opt.userPath != "" {
		found, err := b.resolveUserPath(c.Context, opt.userPath)
		if err != nil {
			return clusterbackup.Part{}, err
		}

		opt.request.Path = found.name
		opt.request.Name = found.base
		if found.hostPart != nil {
			opt.claim = clusterbackup.PathMember
			opt.hostPath = found.hostPart.Path
			return *found.hostPart, nil
		}
		opt.claim = found.claim
		b.scope = found.namespace
	}

	if !namesBackup(c, b.location) {
		if err := b.skipDamagedFile(c.Context, s, opt); err != nil {
			return clusterbackup.Part{}, err
		}
	}
	return b.partOf(c, opt.claim)
}

func (o *extractOptions) source() string {
	if o.userPath != "" {
		return textutil.Sanitize(o.userPath)
	}
	return textutil.Sanitize(o.claim + ":" + cmp.Or(o.request.Path, "."))
}

// partOf returns the part with a claim of the selected namespace. The error lists the backup's claims.
func (b *chosenBackup) partOf(c *cli.Context, claim string) (clusterbackup.Part, error) {
	if part, found := partWith(&b.Contents, b.scope, claim); found {
		return part, nil
	}

	saved := "the backup has " + b.describeClaims()
	if b.scope == "" {
		return clusterbackup.Part{}, clierr.Usage(saved, "--path requires -n NAMESPACE, the namespace of the claim")
	}

	failure := clierr.Failed(saved, "backup %s has no data of %s/%s", b.Record.ID, b.scope, claim)
	for _, m := range b.Contents.Missing {
		if m.Namespace == b.scope && slices.Contains(m.Claims, claim) {
			failure.Message += ": " + m.Reason
		}
	}
	if last := b.lastCopy(c.Context, b.scope, claim); last != nil {
		failure.Hint = fmt.Sprintf("use --from %s, the last backup that has it; %s", last.ID, saved)
	}
	return clusterbackup.Part{}, failure
}

// describeClaims lists the claims of the selected namespace, or all claims if it has none.
func (b *chosenBackup) describeClaims() string {
	const limit = 30
	all := slices.Sorted(slices.Values(savedClaimNames(&b.Contents)))
	names := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !strings.HasPrefix(name, b.scope+"/") })
	if len(names) == 0 {
		names = all
	}

	switch {
	case len(names) == 0:
		return "no volumes"
	case len(names) > limit:
		return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
	}
	return strings.Join(names, ", ")
}

// describeFullRead explains why a part is downloaded in full.
func (b *chosenBackup) describeFullRead(part clusterbackup.Part) string {
	reason := "was written by release 0.4.0 and has no index of its files"
	size := "up to " + bytesize.BinaryWithUnit(part.Size)
	for _, f := range b.Record.Files {
		if f.Name == part.File && part.Blocks == "" {
			reason = "is not incremental"
			size = bytesize.BinaryWithUnit(f.Size)
		}
	}
	return fmt.Sprintf("this backup %s, so all %s is downloaded (%s)", reason, part, size)
}

func (b *chosenBackup) explainExtract(ctx context.Context, opt *extractOptions, err error) error {
	var (
		missing *extract.NotFoundError
		exists  *extract.ExistsError
	)
	switch {
	case errors.As(err, &missing):
		return clierr.Failed(b.missingPathHint(ctx, opt, missing), "backup %s has no file %s", b.Record.ID, opt.source())
	case errors.As(err, &exists) && exists.Replaceable:
		return clierr.Failed("choose another --to, or add --replace to overwrite existing files", "%v; nothing was extracted", err)
	case errors.As(err, &exists):
		return clierr.Failed("move it away, or choose another --to", "%v; nothing was extracted", err)
	}
	return b.location.explain(err)
}

// describeParent describes the part of a missing path that exists.
func (o *extractOptions) describeParent(e *extract.NotFoundError) string {
	names := strings.Join(quoteAll(e.Names), ", ")
	if e.More {
		names += " and more"
	}

	switch {
	case e.Link != "":
		return fmt.Sprintf("%q is a symbolic link to %q, and links are not followed", e.Parent, e.Link)
	case e.Parent == "" && o.userPath != "":
		return "the mounted directory has " + cmp.Or(names, "no files")
	case e.Parent == "" && names == "":
		return "the volume is empty"
	case e.Parent == "":
		return "the path is relative to the volume's root, not to the container's; the root has " + names
	case !e.IsDir:
		return fmt.Sprintf("%q is not a directory", e.Parent)
	case names == "":
		return fmt.Sprintf("the directory %q is empty", e.Parent)
	}
	return fmt.Sprintf("the directory %q has %s", e.Parent, names)
}

func quoteAll(names []string) []string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = strconv.Quote(name)
	}
	return quoted
}
