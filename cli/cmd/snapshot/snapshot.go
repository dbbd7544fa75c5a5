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
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/snapshotfile"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "snapshot",
		Category: cmdutil.GroupCluster,
		Usage:    "save and restore the cluster's objects",
		Subcommands: []*cli.Command{
			{
				Name: "save", ArgsUsage: "FILE|-", Usage: "save a consistent snapshot of all objects to a file",
				UsageText: `skein snapshot save cluster.snap
skein snapshot save cluster.snap --passphrase-file FILE`,
				Description: "Requires the admin role. Without a passphrase, only this cluster can decrypt its Secrets. " +
					"The file has no cluster keys or tokens, but is as sensitive as your manifests. A snapshot " +
					"has no volume data; for a backup, use \"skein backup create\".",
				Flags:  []cli.Flag{encryption.PassphraseFlag("that lets another cluster decrypt the Secrets; store it separately")},
				Action: s.Action(saveSnapshot),
			},
			{
				Name: "inspect", ArgsUsage: "FILE|-", Usage: "verify and summarize a snapshot without a cluster",
				UsageText: "skein snapshot inspect cluster.snap",
				Action:    s.Action(inspectSnapshot),
			},
			{
				Name: "restore", ArgsUsage: "FILE", Usage: "restore all objects except nodes and credentials",
				UsageText: `skein snapshot restore cluster.snap --dry-run      preview the changes
skein snapshot restore cluster.snap --yes          apply them
skein snapshot restore cluster.snap --yes --prune  also delete extra objects`,
				Description: "Requires the admin role. The cluster's nodes, tokens and keys are not changed. It is safe " +
					"to run the restore again.",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "dry-run", Usage: "show what would change without changing anything"},
					&cli.BoolFlag{Name: "prune", Usage: "delete user-created objects that are not in the snapshot"},
					&cli.BoolFlag{Name: "yes", Usage: "confirm the restore"},
					encryption.PassphraseFlag("that the snapshot was saved with; required to restore Secrets on another cluster"),
				},
				Action: s.Action(restoreSnapshot),
			},
		},
	}
}

func fileArg(c *cli.Context) (string, error) {
	switch {
	case !c.Args().Present():
		return "", clierr.MissingArg(c, "a file")
	case c.NArg() > 1:
		return "", clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	return c.Args().First(), nil
}

func saveSnapshot(s *cmdutil.Session, c *cli.Context) error {
	name, err := fileArg(c)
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
		return receive(s.RawStdout)
	}
	header, rollbacks, err := Save(name, receive)
	if err != nil {
		return err
	}
	noteRolledBack(s, rollbacks)
	if header.GetAgeMs() > 0 {
		fmt.Fprintf(s.Stderr, "warning: the cluster has no leader; this snapshot is from the local state of %s, which is %s old\n", textutil.Sanitize(header.GetNode()), (time.Duration(header.GetAgeMs()) * time.Millisecond).Round(time.Second))
	}
	if secrets := header.GetCounts()["Secret"]; secrets > 0 && header.GetSeal() == nil {
		fmt.Fprintf(s.Stderr, "warning: only this cluster can decrypt the snapshot's Secrets (%d); to restore them on "+
			"another cluster, save with --passphrase-file FILE\n", secrets)
	}
	fmt.Fprintf(s.Text(), "%s contains %s, as of index %d\n", name, objectCount(header), header.GetIndex())
	return nil
}

// Save writes a snapshot to the file name atomically. It reads the new file back and verifies it
// before replacing any existing file.
func Save(name string, receive func(io.Writer) error) (header *skeinv1.SnapshotHeader, rollbacks rolledBack, err error) {
	var snapshotErr error // an error in the snapshot, as opposed to a file error
	err = atomicfile.ReplaceShared(name, func(file *os.File) error {
		if snapshotErr = receive(file); snapshotErr != nil {
			return snapshotErr
		}
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if header, snapshotErr = snapshotfile.Read(file, rollbacks.add); snapshotErr != nil {
			snapshotErr = clierr.Failed("try again", "%s: %v", name, snapshotErr)
		}
		return snapshotErr
	})
	if snapshotErr != nil {
		return nil, nil, snapshotErr
	}
	if err != nil {
		return nil, nil, clierr.Unreadable(err)
	}
	return header, rollbacks, nil
}

func readSnapshot(s *cmdutil.Session, name string, visit func(*logv1.Object) error) (*skeinv1.SnapshotHeader, error) {
	file := s.Stdin
	if name != "-" {
		var err error
		if file, err = os.Open(name); err != nil {
			return nil, clierr.Unreadable(err)
		}
		defer file.Close()
	}
	header, err := snapshotfile.Read(file, visit)
	if err != nil {
		return nil, clierr.Failed("", "%s: %v", name, err)
	}
	return header, nil
}

func inspectSnapshot(s *cmdutil.Session, c *cli.Context) error {
	name, err := fileArg(c)
	if err != nil {
		return err
	}
	header, err := readSnapshot(s, name, nil)
	if err != nil {
		return err
	}
	age := "from the leader"
	if header.GetAgeMs() > 0 {
		age = "from the local state of " + textutil.Sanitize(header.GetNode()) + ", " + (time.Duration(header.GetAgeMs()) * time.Millisecond).String() + " old"
	}
	fmt.Fprintf(s.Text(), "Format:    %d, checksum verified\n"+
		"Cluster:   %s, epoch %s\n"+
		"Index:     %d\n"+
		"Taken:     %s (%s)\n"+
		"By:        skein %s on %s\n"+
		"Objects:   %s\n"+
		"Left out:  %s\n"+
		"Secrets:   %s\n",
		header.GetFormat(), textutil.Sanitize(header.GetClusterId()), textutil.Sanitize(header.GetEpoch()), header.GetIndex(),
		time.Unix(header.GetTimeUnix(), 0).UTC().Format(time.RFC3339), age,
		textutil.Sanitize(header.GetVersion()), textutil.Sanitize(header.GetNode()), kindCounts(header.GetCounts()), kindCounts(header.GetLeftOut()), describeSecrets(header))
	return nil
}

// describeSecrets describes where a snapshot's Secrets can be decrypted.
func describeSecrets(h *skeinv1.SnapshotHeader) string {
	switch {
	case h.GetCounts()["Secret"] == 0:
		return "none"
	case h.GetSeal() != nil:
		return "readable on the original cluster, or on any cluster with the passphrase"
	}
	return "readable only on the original cluster"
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

func objectCount(h *skeinv1.SnapshotHeader) string {
	n := uint64(0)
	for _, count := range h.GetCounts() {
		n += count
	}
	return fmt.Sprintf("%d objects", n)
}

func restoreSnapshot(s *cmdutil.Session, c *cli.Context) error {
	name, err := fileArg(c)
	if err != nil {
		return err
	}
	var rollbacks rolledBack
	var jobs unfinishedJobs
	if _, err := readSnapshot(s, name, func(o *logv1.Object) error { jobs.add(o); return rollbacks.add(o) }); err != nil {
		return err
	}
	dryRun := c.Bool("dry-run")
	if !dryRun && !c.Bool("yes") {
		warnUnfinished(s, jobs, "it would run again unless it still exists in the cluster")
		return clierr.Usage("preview with --dry-run, or confirm with --yes", "a restore modifies the cluster's objects and requires confirmation; nothing was changed")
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
			if stream.Send(&skeinv1.RestoreSnapshotRequest{Chunk: buffer[:n], DryRun: dryRun, Prune: c.Bool("prune"), Passphrase: secret}) != nil {
				break // the response has the error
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
	printRestored(s, response, dryRun)
	warnRolledBack(s, filterCreated(rollbacks, response.GetApplied()))
	outcome := "it will run again"
	if dryRun {
		outcome = "it would run again"
	}
	warnUnfinished(s, filterCreated(jobs, response.GetApplied()), outcome)
	if n := len(response.GetUnopened()); n > 0 {
		return clierr.Failed("recreate the Secrets, or restore a snapshot that was saved with --passphrase-file; all other objects were restored",
			"%d Secrets were not restored: only the original cluster can decrypt them", n)
	}
	return nil
}

func printRestored(s *cmdutil.Session, response *skeinv1.RestoreSnapshotResponse, dryRun bool) {
	suffix := ""
	if dryRun {
		suffix = " (dry run)"
	}
	for _, a := range response.GetApplied() {
		if a.GetAction() != "unchanged" {
			fmt.Fprintf(s.Text(), "%s %s%s\n", resource.DisplayName(a.GetObject()), textutil.Sanitize(s.Qualify(a.GetAction())), suffix)
		}
	}
	for _, ref := range response.GetKept() {
		fmt.Fprintf(s.Text(), "%s is not in the snapshot and was kept\n", resource.DisplayName(ref))
	}
	fmt.Fprintf(s.Stderr, "%d objects processed, as of index %d%s\n", len(response.GetApplied()), response.GetHeader().GetIndex(), suffix)
}
