package volume

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func snapshotCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "snapshot", ArgsUsage: "CLAIM|PATH", Usage: "take, list, keep or delete snapshots of a volume or a host path",
		UsageText: `skein volume snapshot data
skein volume snapshot ./data  a path of the project in this directory
skein volume snapshot data --name before-upgrade
skein volume snapshot data --list
skein volume snapshot data --keep before-release-7
skein volume snapshot data --delete before-upgrade`,
		Description: "A snapshot of a mirrored volume covers all the mirrored claims that its Pods use, at one " +
			"instant. The Pods keep running. A snapshot of a directory volume or a host path covers all " +
			"the directories that its Pods write to, and pauses those Pods briefly. Write a path as in " +
			"the Compose file, or as an absolute one.\n\n" +
			"Use \"skein volume revert\" to return to a snapshot, or \"skein cp NAME@SNAPSHOT:PATH " +
			"DESTINATION\" to read its files. A snapshot is stored on the same nodes as the data; for a " +
			"backup, use \"skein backup create\".",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the new snapshot (default: the date and time)"},
			&cli.BoolFlag{Name: "list", Usage: "list the snapshots, oldest first"},
			&cli.StringFlag{Name: "keep", Usage: "keep the snapshot `NAME` until you delete it, instead of letting it expire"},
			&cli.StringFlag{Name: "delete", Usage: "delete the snapshot `NAME` from all the volumes and paths that it covers"},
			&cli.BoolFlag{Name: "skip-for-resync", Usage: "let a resync that is paused for lack of room continue without a snapshot of the old copy"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "with --list, output `FORMAT`: json"},
			&cli.BoolFlag{Name: "no-headers", Usage: "omit the column headers"},
			&cli.StringFlag{Name: "timeout", Value: cmdutil.DefaultWait, Usage: "stop waiting after `DURATION`; 0 waits forever"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only names"},
		},
		Action: s.Action(runSnapshot),
	}
}

func runSnapshot(s *cmdutil.Session, c *cli.Context) error {
	if claim, name := misplacedName(c); claim != "" && name != "" {
		return clierr.Usage(suggestCommand(c, "snapshot", claim, "--name", name), "the name of a snapshot must be given with --name")
	}

	claim, err := claimArg(c)
	if err != nil {
		return err
	}
	if err := checkSnapshotFlags(c); err != nil {
		return err
	}
	cluster, claim, err := target.ConnectForData(s, c, claim)
	if err != nil {
		return err
	}

	run := takeSnapshot
	switch {
	case c.Bool("list"):
		run = listSnapshots
	case c.IsSet("keep"):
		run = keepSnapshot
	case c.IsSet("delete"):
		run = deleteSnapshot
	case c.Bool("skip-for-resync"):
		run = skipResyncSnapshot
	}
	return run(s, c, cluster, claim)
}

// misplacedName recognizes the arguments "CLAIM NAME" and "CLAIM@NAME" for a new snapshot. name is
// empty for other command lines.
func misplacedName(c *cli.Context) (claim, name string) {
	first := c.Args().First()
	likeSubcommand := slices.Contains([]string{"create", "delete", "keep", "list", "ls", "rm"}, first)
	if likeSubcommand || len(snapshotModes(c)) > 0 {
		return "", ""
	}

	claim, name, joined := strings.Cut(first, "@")
	if target.IsPath(first) { // its name may contain "@"
		claim = first
		name = ""
		joined = false
	}
	switch {
	case c.NArg() == 1:
		return claim, name
	case c.NArg() == 2 && !joined:
		return claim, c.Args().Get(1)
	}
	return "", ""
}

// suggestCommand returns a hint with a volume command, in the namespace that the user has named.
func suggestCommand(c *cli.Context, args ...string) string {
	if c.IsSet("namespace") {
		args = append(args, "-n", c.String("namespace"))
	}

	command := "skein volume"
	for _, arg := range args {
		command += " " + textutil.ShellQuote(arg)
	}
	return `run "` + command + `"`
}

// snapshotModes returns the flags that are set, among those that exclude each other.
func snapshotModes(c *cli.Context) []string {
	return slices.DeleteFunc([]string{"name", "list", "keep", "delete", "skip-for-resync"}, func(flag string) bool { return !c.IsSet(flag) })
}

func checkSnapshotFlags(c *cli.Context) error {
	modes := snapshotModes(c)
	if len(modes) > 1 {
		return clierr.Usage("", "--%s cannot be used with --%s", modes[0], modes[1])
	}
	for _, flag := range []string{"name", "keep", "delete"} {
		if c.IsSet(flag) && c.String(flag) == "" {
			return clierr.Usage("", "--%s requires the name of a snapshot", flag)
		}
	}
	for _, flag := range []string{"output", "no-headers"} {
		if c.IsSet(flag) && !c.Bool("list") {
			return clierr.Usage("", "--%s requires --list", flag)
		}
	}
	if format := c.String("output"); format != "" && format != "json" {
		return clierr.Usage("", "unsupported output format %q: use json", format)
	}
	return nil
}

func takeSnapshot(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, claim string) error {
	waiter, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	waiter.MakesChange = true
	waiter.MayCancel = true // if the volume is a directory
	waiter.StatusHint = suggestCommand(c, "snapshot", claim, "--list")

	id := rand.Text() // the same in each attempt
	var last *skeinv1.TakeVolumeSnapshotResponse
	open := func(ctx context.Context, remaining time.Duration) (wait.AwaitStream, error) {
		stream, err := cluster.TakeVolumeSnapshot(ctx, &skeinv1.TakeVolumeSnapshotRequest{
			Namespace: cluster.Namespace, Claim: claim, Name: c.String("name"), RequestId: id, TimeoutMs: remaining.Milliseconds(),
		})
		return progressStream[*skeinv1.TakeVolumeSnapshotResponse]{stream, &last}, err
	}
	if err := waiter.Follow(c.Context, releaseplan.DirectoryName(claim), s.Now().Add(waiter.Timeout), open); err != nil {
		return err
	}

	name := textutil.Sanitize(last.GetName())
	if c.Bool("quiet") {
		fmt.Fprintln(s.Stdout, name)
	} else {
		fmt.Fprintf(s.Text(), "snapshot %s taken of %s\n", name, listCovered(last))
	}
	s.Warn(last.GetWarnings())
	return nil
}

func keepSnapshot(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, claim string) error {
	resp, err := cluster.KeepVolumeSnapshot(c.Context, &skeinv1.KeepVolumeSnapshotRequest{Namespace: cluster.Namespace, Claim: claim, Name: c.String("keep")})
	if err != nil {
		return err
	}

	name := textutil.Sanitize(c.String("keep"))
	if c.Bool("quiet") {
		fmt.Fprintln(s.Stdout, name)
	} else {
		fmt.Fprintf(s.Text(), "snapshot %s of %s is kept until you delete it\n", name, listCovered(resp))
	}
	return nil
}

func deleteSnapshot(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, claim string) error {
	name := c.String("delete")
	resp, err := cluster.DeleteVolumeSnapshot(c.Context, &skeinv1.DeleteVolumeSnapshotRequest{Namespace: cluster.Namespace, Claim: claim, Name: name})
	if err != nil {
		return err
	}

	if c.Bool("quiet") {
		fmt.Fprintln(s.Stdout, textutil.Sanitize(name))
	} else {
		fmt.Fprintf(s.Text(), "snapshot %s deleted from %s\n", textutil.Sanitize(name), listCovered(resp))
	}
	return nil
}

func skipResyncSnapshot(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, claim string) error {
	_, err := cluster.SkipResyncSnapshot(c.Context, &skeinv1.SkipResyncSnapshotRequest{Namespace: cluster.Namespace, Claim: claim})
	if err != nil {
		return err
	}

	if !c.Bool("quiet") {
		fmt.Fprintf(s.Text(), "the resync of persistentvolumeclaim/%s continues without a snapshot\n", textutil.Sanitize(claim))
	}
	s.Warn([]string{"until the resync is complete, that mirror is unusable if the primary's node fails"})
	return nil
}

// A coveringMessage names the claims and the host paths of a snapshot.
type coveringMessage interface {
	GetClaims() []string
	GetDirectories() []string
}

func listCovered(resp coveringMessage) string {
	var names []string
	for _, claim := range resp.GetClaims() {
		names = append(names, "persistentvolumeclaim/"+claim)
	}
	for _, path := range resp.GetDirectories() {
		names = append(names, releaseplan.Quote(path))
	}
	return textutil.Sanitize(strings.Join(names, ", "))
}

// joinRefs lists objects of one kind in the form KIND/NAME.
func joinRefs(kind string, names []string) string {
	refs := make([]string, len(names))
	for i, name := range names {
		refs[i] = kind + "/" + textutil.Sanitize(name)
	}
	return strings.Join(refs, ", ")
}

type progressMessage interface {
	GetProgress() *skeinv1.AwaitResponse
}

// A progressStream is a wait.AwaitStream for messages that have other fields besides their progress.
type progressStream[M progressMessage] struct {
	stream interface {
		Receive() (M, error)
		Close() error
	}
	last *M // receives each message
}

func (p progressStream[M]) Receive() (*skeinv1.AwaitResponse, error) {
	message, err := p.stream.Receive()
	if err != nil {
		return nil, err
	}
	*p.last = message
	return message.GetProgress(), nil
}

func (p progressStream[M]) Close() error { return p.stream.Close() }
