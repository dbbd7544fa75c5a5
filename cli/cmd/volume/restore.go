package volume

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func restoreVolume(s *cmdutil.Session, c *cli.Context) error {
	const maxFiles = 2 // a full archive and an incremental one
	from := c.String("from")
	files := c.Args().Tail()
	switch {
	case !c.Args().Present():
		return clierr.MissingArg(c, "a claim")
	case from == "" && len(files) == 0:
		return clierr.Usage("run \"skein volume backups "+c.Args().First()+`" to list the claim's backups`, "restore requires a FILE or --from ID")
	case from != "" && len(files) > 0:
		return clierr.Usage("", "--from cannot be used with a file")
	case len(files) > maxFiles:
		return clierr.UnexpectedArg(c, files[maxFiles])
	}
	keys, err := encryption.ReadKeys(c)
	if err != nil {
		return err
	}
	var archives []io.Reader
	for _, name := range files {
		file := io.Reader(s.Stdin)
		if name != "-" {
			f, err := os.Open(name)
			if err != nil {
				return clierr.Unreadable(err)
			}
			defer f.Close()
			file = f
		}
		archive, err := encryption.Open(name, file, keys.Parsed)
		if err != nil {
			return err
		}
		archives = append(archives, archive)
	}
	cluster, err := target.ConnectForClaims(s, c, c.Args().First())
	if err != nil {
		return err
	}
	wait, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	ns := cluster.Namespace
	op, err := newRestoreOp(c.Context, s, cluster, c.Args().First())
	if err != nil {
		return err
	}
	if len(archives) > 0 {
		file, err := grouparchive.NewReader(archives[0])
		if err != nil {
			return clierr.Failed("", "read backup: %v", err)
		}
		if err := op.confirm(c, &file.Index); err != nil {
			return err
		}
		archives[0] = file.File()
	}
	start := &skeinv1.RestoreVolumeStart{
		Namespace: ns, Claim: c.Args().First(), From: from, Replace: c.Bool("replace"), Node: c.String("node"),
		WaitMs: wait.Timeout.Milliseconds(), Group: !c.Bool("only"), NodeIsOff: new(c.Bool("node-is-off")),
	}
	if wait.Disabled {
		start.WaitMs = -1
	}
	if from != "" {
		start.Identity = keys.Identity
		start.Passphrase = keys.Passphrase
	}
	out, err := op.run(c.Context, start, archives, totalSize(files))
	if err != nil && c.Context.Err() != nil {
		return op.interruptedError(c.Context)
	}
	if err != nil {
		if f := clierr.From(err); f.Code == clierr.ExitUnsafe {
			f.Hint = "if the node is powered off and will stay off: " + confirmedRestore(c)
			return f
		}
		return err
	}
	printRestored(s, c.Args().First(), ns, out)
	return nil
}

// confirmedRestore returns the restore command with --node-is-off added.
func confirmedRestore(c *cli.Context) string {
	words := []string{"skein volume restore"}
	for _, arg := range c.Args().Slice() {
		words = append(words, textutil.ShellQuote(arg))
	}
	for _, flag := range []string{"from", "node", "identity-file", "passphrase-file"} {
		if value := c.String(flag); value != "" {
			words = append(words, "--"+flag, textutil.ShellQuote(value))
		}
	}
	for _, flag := range []string{"only", "force"} {
		if c.Bool(flag) {
			words = append(words, "--"+flag)
		}
	}
	return strings.Join(append(words, "--replace --node-is-off"), " ")
}

// run performs the restore. size is that of the archives, or 0 if it is unknown.
func (r *restoreOp) run(ctx context.Context, start *skeinv1.RestoreVolumeStart, archives []io.Reader, size int64) (*skeinv1.RestoreVolumeResponse, error) {
	stopProgress := r.showUpload(archives, size)
	sent := func() {
		stopProgress()
		stopProgress = func() {}
		r.sent = ctx.Err() == nil
		if start.GetFrom() != "" {
			stopProgress = r.showDownload(ctx)
		}
	}

	out, err := upload.Volume{Cluster: r.cluster, Start: start, Sent: sent}.FromArchives(ctx, archives...)
	stopProgress()
	if upload.IsSourceError(err) {
		return nil, clierr.Failed("", "read backup: %v", err)
	}
	return out, err
}

// printReplaced prints where the previous data of a claim is kept, and how to undo the operation.
func printReplaced(s *cmdutil.Session, operation, namespace, claim, volume string, atRisk bool) {
	period := "for seven days"
	if atRisk {
		period = "for now"
	}
	var old deletedVolume
	old.Metadata.Name = volume
	old.Spec.ClaimRef.Name = claim
	old.Spec.ClaimRef.Namespace = namespace
	fmt.Fprintf(s.Text(), "the previous data is kept %s as volume %s\n", period, textutil.Sanitize(volume))
	fmt.Fprintf(s.Text(), "to undo the %s, once no Pod uses the claim: %s\n", operation, s.QualifyHint(switchCommand(&old)))
}

func printRestored(s *cmdutil.Session, claim, namespace string, out *skeinv1.RestoreVolumeResponse) {
	if out.GetFilled().GetUnfrozen() {
		s.Warn([]string{backupsource.UnfrozenWarning})
	}
	s.Warn(out.GetFilled().GetNotices())
	for _, other := range out.GetOthers() {
		for _, notice := range other.GetFilled().GetNotices() {
			s.Warn([]string{other.GetClaim() + ": " + notice})
		}
	}
	primary := &skeinv1.RestoredClaim{Claim: claim, Filled: out.GetFilled(), Replaced: out.GetReplaced(), Made: out.GetMade()}
	var names []string
	for _, restoredClaim := range append([]*skeinv1.RestoredClaim{primary}, out.GetOthers()...) {
		names = append(names, restoredClaim.GetClaim())
		action := "restored"
		filled := restoredClaim.GetFilled()
		if restoredClaim.GetMade() {
			action = "created and restored"
		}
		fmt.Fprintf(s.Text(), "persistentvolumeclaim/%s %s with data from %s on %s: %s, %s\n",
			textutil.Sanitize(restoredClaim.GetClaim()), action, time.UnixMilli(filled.GetMomentUnixMs()).UTC().Format(time.RFC3339), textutil.Sanitize(out.GetNode()), textutil.Files(filled.GetFiles()), bytesize.BinaryWithUnit(filled.GetBytes()))
		if source := filled.GetClaim(); source != "" && source != namespace+"/"+restoredClaim.GetClaim() {
			fmt.Fprintf(s.Text(), "the backup is of another claim, %s\n", textutil.Sanitize(source))
		}
		if restoredClaim.GetReplaced() != "" {
			printReplaced(s, "restore", namespace, restoredClaim.GetClaim(), restoredClaim.GetReplaced(), out.GetReplacedAtRisk())
		}
	}
	if len(names) > 1 {
		fmt.Fprintf(s.Text(), "%s were restored together, as one consistency group\n", textutil.Sanitize(strings.Join(names, ", ")))
	}
	if len(out.GetPods()) > 0 {
		fmt.Fprintf(s.Text(), "restarted: pod/%s\n", textutil.Sanitize(strings.Join(out.GetPods(), ", pod/")))
	}
}
