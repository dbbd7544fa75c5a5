package volume

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/cli/internal/volumesource"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func importVolumeCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "import", ArgsUsage: "CLAIM SOURCE", Usage: "fill a claim with existing files, creating it if needed",
		UsageText: `skein volume import data ./files
skein volume import data files.tar.gz --size 50Gi --mirrored
skein volume import data ssh://admin@old.example.com/srv/data --sudo

# Copy a Docker volume
docker run --rm -v data:/v busybox tar -c -C /v . | skein volume import data -

# Copy a directory of a stopped container
docker cp web:/uploads - | skein volume import data - --strip-components 1`,
		Description: "SOURCE is a directory, a tar archive (plain, gzip or zstd), - for an archive on standard input, " +
			"or ssh://[USER@]HOST[:PORT]/PATH. Numeric owners, modes, links, extended attributes and modification " +
			"times are kept. Stop the programs that write to the source first. The claim gets the data only after " +
			"all of it has arrived. In the directory of a Compose project, CLAIM is a volume or a mounted directory " +
			"of that project, such as db_data or ./uploads, and the claim is created as the file describes it.",
		Flags: slices.Concat([]cli.Flag{
			&cli.BoolFlag{Name: "replace", Usage: "replace the claim's data and restart its Pods; the old data is kept for up to seven days"},
			&cli.BoolFlag{Name: "sudo", Usage: "with ssh://, read the directory as root; sudo must not ask for a password"},
			&cli.IntFlag{Name: "strip-components", Usage: "remove `N` leading directories from the names in an archive"},
			&cli.BoolFlag{Name: "ignore-locks", Usage: "import the directory of a database that did not shut down cleanly"},
			&cli.StringFlag{Name: "size", Usage: "`SIZE` of a new claim (default: " + spec.DefaultClaimSize + ")"},
			&cli.BoolFlag{Name: "mirrored", Usage: "give a new claim a mirrored volume"},
			&cli.StringFlag{Name: "node", Usage: "store the data on the node `NAME`"},
			&cli.StringSliceFlag{Name: "filename", Aliases: []string{"f"}, Usage: "Compose `FILE` that defines the volume; may be repeated"},
		}, projectflags.Flags(), cmdutil.WaitFlags()),
		Action: s.Action(importVolume),
	}
}

func importVolume(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case c.NArg() < 2:
		return clierr.MissingArg(c, "a claim and a source")
	case c.NArg() > 2:
		return clierr.UnexpectedArg(c, c.Args().Get(2))
	case c.Args().Get(1) == "-" && s.InTTY:
		return clierr.Usage("pipe a tar archive into the command", "standard input is a terminal")
	}
	if _, ok := spec.ClaimBytes(c.String("size")); !ok && c.IsSet("size") {
		return clierr.Usage("for example, --size 10Gi or --size 500Mi", "invalid size %q", c.String("size"))
	}
	bar := s.NewBar("importing")
	stdin := upload.NewReplay(s.Stdin)
	defer stdin.Close()
	options := volumesource.Options{
		Stdin: stdin, Stderr: s.Stderr, Sudo: c.Bool("sudo"), IgnoreLocks: c.Bool("ignore-locks"), Progress: bar.Set,
		Warn: func(text string) {
			bar.Clear()
			s.Warn([]string{text})
		},
	}
	if c.IsSet("strip-components") {
		options.Strip = new(c.Int("strip-components"))
	}
	source, err := volumesource.Parse(c.Args().Get(1), options)
	if err != nil {
		return err
	}
	target, err := prepareImport(s, c)
	if err != nil {
		return err
	}
	waiter, err := wait.New(s, c, target.cluster)
	if err != nil {
		return err
	}
	start := &skeinv1.RestoreVolumeStart{
		Namespace: target.cluster.Namespace, Claim: target.claim, Replace: c.Bool("replace"), Node: target.node, Archives: 1,
		WaitMs: waiter.Timeout.Milliseconds(), NodeIsOff: new(false),
	}
	if waiter.Disabled {
		start.WaitMs = -1
	}
	transfer := &importTransfer{importTarget: target, start: start, source: source, rewind: rewinder(c.Args().Get(1), stdin)}
	out, err := transfer.run(c.Context)
	bar.Clear()
	if err != nil {
		return err
	}
	target.printResult(s, out)
	if err := target.supersedeLocalFiles(c.Context, s); err != nil {
		return err
	}
	if out.Mirrored != nil {
		target.mirrored = out.GetMirrored() // with an automatic class, only the server knows
	}
	if !target.mirrored || waiter.Disabled {
		return nil
	}
	return target.awaitMirror(c.Context, s, waiter.Timeout)
}

// awaitMirror waits until the cluster has copied the imported files into a mirrored volume. It prints
// the cluster's notices, which include the reason if that is stuck.
func (t *importTarget) awaitMirror(ctx context.Context, s *cmdutil.Session, timeout time.Duration) error {
	const interval = 500 * time.Millisecond
	printed := map[string]bool{}
	for started := s.Now(); s.Now().Sub(started) < timeout; {
		list, _ := t.listVolumes(ctx) // an error, as during an election, is retried
		if hasMirror(list) {
			fmt.Fprintf(s.Text(), "persistentvolumeclaim/%s is mirrored\n", textutil.Sanitize(t.claim))
			return nil
		}
		for _, notice := range list.GetNotices() {
			if !printed[notice] {
				printed[notice] = true
				s.Warn([]string{notice})
			}
		}
		if !client.Sleep(ctx, interval) {
			return ctx.Err()
		}
	}
	return &clierr.Failure{
		Message: fmt.Sprintf("the files were imported, but persistentvolumeclaim/%s is not mirrored after %s", t.claim, timeout),
		Hint:    `run "skein explain pvc/` + t.claim + ` -n ` + t.cluster.Namespace + `" to see the progress`, Code: clierr.ExitNotConverged,
	}
}

var errInterrupted = &clierr.Failure{Message: "the import was interrupted", Code: clierr.ExitCanceled}

// notImported adds to an error that the claim's data is as before.
func notImported(err error) error {
	f := *clierr.From(err)
	f.Message = strings.TrimSuffix(f.Message, "; nothing was changed") + "; nothing was imported"
	return &f
}

func (t *importTarget) printResult(s *cmdutil.Session, out *skeinv1.RestoreVolumeResponse) {
	action := "imported"
	if out.GetMade() {
		action = "created and imported"
	}
	files := textutil.Files(int64(t.files))
	fmt.Fprintf(s.Text(), "persistentvolumeclaim/%s %s on %s: %s, %s\n",
		textutil.Sanitize(t.claim), action, textutil.Sanitize(out.GetNode()), files, bytesize.BinaryWithUnit(out.GetFilled().GetBytes()))
	s.Warn(out.GetFilled().GetNotices())
	if out.GetReplaced() != "" && out.GetReplaced() != t.emptyVolume {
		printReplaced(s, "import", t.cluster.Namespace, t.claim, out.GetReplaced(), out.GetReplacedAtRisk())
	}
	if len(out.GetPods()) > 0 {
		fmt.Fprintf(s.Text(), "restarted: pod/%s\n", textutil.Sanitize(strings.Join(out.GetPods(), ", pod/")))
	}
}
