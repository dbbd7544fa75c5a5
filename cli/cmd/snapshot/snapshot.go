// Package snapshot implements the snapshot commands, which save, inspect and restore snapshots of
// the store.
package snapshot

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/internal/atomicfile"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/snapshotfile"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "snapshot",
		Category: cmdutil.GroupCluster,
		Usage:    "save and restore the objects of the cluster",
		Subcommands: []*cli.Command{
			{
				Name: "save", ArgsUsage: "FILE|-", Usage: "save all objects to a file, consistent at one point in time",
				UsageText: `skein snapshot save cluster.snap                         its Secrets open on this cluster alone
skein snapshot save cluster.snap --passphrase-file FILE  and on any with the passphrase`,
				Description: "Requires the role admin. The file contains no keys or tokens of the cluster, but everything that manifests contain: protect it as you protect them.",
				Flags:       []cli.Flag{encryption.PassphraseFlag("that opens the Secrets on another cluster: keep it elsewhere")},
				Action:      s.Action(saveSnapshot),
			},
			{
				Name: "inspect", ArgsUsage: "FILE|-", Usage: "verify a snapshot and show its contents, without a cluster",
				UsageText: "skein snapshot inspect cluster.snap",
				Action:    s.Action(inspectSnapshot),
			},
			{
				Name: "restore", ArgsUsage: "FILE", Usage: "restore all objects but nodes and credentials from a snapshot",
				UsageText: `skein snapshot restore cluster.snap --dry-run      what would change
skein snapshot restore cluster.snap --yes          go ahead
skein snapshot restore cluster.snap --yes --prune  and delete what is not in the file`,
				Description: "Nodes, tokens and keys of the cluster are not changed. Requires the role admin. It can be repeated.",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "dry-run", Usage: "tell what would change, and change nothing"},
					&cli.BoolFlag{Name: "prune", Usage: "delete objects of people that are not in the file"},
					&cli.BoolFlag{Name: "yes", Usage: "go ahead"},
					encryption.PassphraseFlag("that the snapshot was saved with: another cluster needs it for the Secrets"),
				},
				Action: s.Action(restoreSnapshot),
			},
		},
	}
}

func oneFile(c *cli.Context) (string, error) {
	switch {
	case !c.Args().Present():
		return "", clierr.MissingArg(c, "a file")
	case c.NArg() > 1:
		return "", clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	return c.Args().First(), nil
}

func saveSnapshot(s *cmdutil.Session, c *cli.Context) error {
	name, err := oneFile(c)
	if err != nil {
		return err
	}
	secret, err := encryption.ReadPassphrase(c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	stream, err := cluster.SaveSnapshot(c.Context, &skeinv1.SaveSnapshotRequest{Passphrase: secret})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()
	receive := func(w io.Writer) error {
		for {
			msg, err := stream.Receive()
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}
			if _, err := w.Write(msg.GetChunk()); err != nil {
				return clierr.Unreadable(err)
			}
		}
	}
	if name == "-" {
		return receive(s.Stdout)
	}
	header, gone, err := Save(name, receive)
	if err != nil {
		return err
	}
	noteRolledBack(s, gone)
	if header.GetAgeMs() > 0 {
		fmt.Fprintf(s.Stderr, "warning: there is no leader; this is the copy of %s, %s old\n", textutil.Sanitize(header.GetNode()), (time.Duration(header.GetAgeMs()) * time.Millisecond).Round(time.Second))
	}
	if secrets := header.GetCounts()["Secret"]; secrets > 0 && header.GetSeal() == nil {
		fmt.Fprintf(s.Stderr, "warning: its Secrets (%d) open on this cluster alone: to restore them on another, save with --passphrase-file FILE\n", secrets)
	}
	fmt.Fprintf(s.Stdout, "%s holds %s, as of index %d\n", name, objectsIn(header), header.GetIndex())
	return nil
}

// Save writes a file whole or not at all, and believes it is good only
// after it has been read back.
func Save(name string, receive func(io.Writer) error) (header *skeinv1.SnapshotHeader, gone rolledBack, err error) {
	var wrong error // with the snapshot, and not with the file
	err = atomicfile.ReplaceShared(name, func(file *os.File) error {
		if wrong = receive(file); wrong != nil {
			return wrong
		}
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if header, wrong = snapshotfile.Read(file, gone.add); wrong != nil {
			wrong = clierr.Failed("try again", "%s: %v", name, wrong)
		}
		return wrong
	})
	if wrong != nil {
		return nil, nil, wrong
	}
	if err != nil {
		return nil, nil, clierr.Unreadable(err)
	}
	return header, gone, nil
}

func readSnapshot(s *cmdutil.Session, name string, each func(*logv1.Object) error) (*skeinv1.SnapshotHeader, error) {
	file := s.Stdin
	if name != "-" {
		var err error
		if file, err = os.Open(name); err != nil {
			return nil, clierr.Unreadable(err)
		}
		defer file.Close()
	}
	header, err := snapshotfile.Read(file, each)
	if err != nil {
		return nil, clierr.Failed("", "%s: %v", name, err)
	}
	return header, nil
}

func inspectSnapshot(s *cmdutil.Session, c *cli.Context) error {
	name, err := oneFile(c)
	if err != nil {
		return err
	}
	header, err := readSnapshot(s, name, nil)
	if err != nil {
		return err
	}
	age := "the leader's own copy"
	if header.GetAgeMs() > 0 {
		age = "copy of " + textutil.Sanitize(header.GetNode()) + ", " + (time.Duration(header.GetAgeMs()) * time.Millisecond).String() + " old"
	}
	fmt.Fprintf(s.Stdout, "Format:    %d, whole and unaltered\nCluster:   %s, epoch %s\nIndex:     %d\nTaken:     %s (%s)\nBy:        skein %s on %s\nObjects:   %s\nLeft out:  %s\nSecrets:   %s\n",
		header.GetFormat(), textutil.Sanitize(header.GetClusterId()), textutil.Sanitize(header.GetEpoch()), header.GetIndex(),
		time.Unix(header.GetTimeUnix(), 0).UTC().Format(time.RFC3339), age,
		textutil.Sanitize(header.GetVersion()), textutil.Sanitize(header.GetNode()), kindCounts(header.GetCounts()), kindCounts(header.GetLeftOut()), secretsIn(header))
	return nil
}

// secretsIn tells where the Secrets of a snapshot can be opened.
func secretsIn(h *skeinv1.SnapshotHeader) string {
	switch {
	case h.GetCounts()["Secret"] == 0:
		return "none"
	case h.GetSeal() != nil:
		return "open on any cluster with the passphrase, and on their own without"
	}
	return "open on the cluster that they are of, and on no other"
}

func kindCounts(counts map[string]uint64) string {
	var out []string
	for kind, n := range counts {
		out = append(out, fmt.Sprintf("%d %s", n, textutil.Sanitize(kind)))
	}
	if len(out) == 0 {
		return "none"
	}
	slices.SortFunc(out, func(a, b string) int { return strings.Compare(a[strings.Index(a, " "):], b[strings.Index(b, " "):]) })
	return strings.Join(out, ", ")
}

func objectsIn(h *skeinv1.SnapshotHeader) string {
	n := uint64(0)
	for _, count := range h.GetCounts() {
		n += count
	}
	return fmt.Sprintf("%d objects", n)
}

func restoreSnapshot(s *cmdutil.Session, c *cli.Context) error {
	name, err := oneFile(c)
	if err != nil {
		return err
	}
	var gone rolledBack
	var jobs unfinishedJobs
	if _, err := readSnapshot(s, name, func(o *logv1.Object) error { jobs.add(o); return gone.add(o) }); err != nil {
		return err
	}
	dry := c.Bool("dry-run")
	if !dry && !c.Bool("yes") {
		warnUnfinished(s, jobs, "it would run again, unless it is still in the cluster")
		return clierr.Usage("see what would change with --dry-run, go ahead with --yes", "this changes the objects of the cluster; nothing was changed")
	}
	secret, err := encryption.ReadPassphrase(c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	file, err := os.Open(name)
	if err != nil {
		return clierr.Unreadable(err)
	}
	defer file.Close()
	stream, err := cluster.RestoreSnapshot(c.Context)
	if err != nil {
		return err
	}
	buffer := make([]byte, upload.ChunkSize)
	for {
		n, rerr := io.ReadFull(file, buffer)
		if n > 0 {
			if stream.Send(&skeinv1.RestoreSnapshotRequest{Chunk: buffer[:n], DryRun: dry, Prune: c.Bool("prune"), Passphrase: secret}) != nil {
				break // the answer says why
			}
		}
		if errors.Is(rerr, io.EOF) || errors.Is(rerr, io.ErrUnexpectedEOF) {
			break
		}
		if rerr != nil {
			return clierr.Unreadable(rerr)
		}
	}
	response, err := stream.CloseAndReceive()
	if err != nil {
		return err
	}
	tellRestored(s, response, dry)
	warnRolledBack(s, gone.created(response.GetApplied()))
	then := "it runs again"
	if dry {
		then = "it would run again"
	}
	warnUnfinished(s, createdAnew(jobs, response.GetApplied()), then)
	if n := len(response.GetUnopened()); n > 0 {
		return clierr.Failed("make them anew, or restore a snapshot that was saved with --passphrase-file; all else is as in the file",
			"%d Secrets are missing: only the cluster that the snapshot is of can open them", n)
	}
	return nil
}

func tellRestored(s *cmdutil.Session, response *skeinv1.RestoreSnapshotResponse, dry bool) {
	would := ""
	if dry {
		would = " (dry run)"
	}
	for _, a := range response.GetApplied() {
		if a.GetAction() != "unchanged" {
			fmt.Fprintf(s.Stdout, "%s %s%s\n", resource.Named(a.GetObject()), textutil.Sanitize(a.GetAction()), would)
		}
	}
	for _, ref := range response.GetKept() {
		fmt.Fprintf(s.Stdout, "%s is not in the snapshot, and stays\n", resource.Named(ref))
	}
	fmt.Fprintf(s.Stderr, "%d objects looked at, as of index %d%s\n", len(response.GetApplied()), response.GetHeader().GetIndex(), would)
}
