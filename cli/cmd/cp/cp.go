// Package cp implements the cp command.
package cp

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/archive"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "cp",
		Category:  cmdutil.GroupContainers,
		Usage:     "copy files to and from a container, or from a snapshot",
		ArgsUsage: "SOURCE DEST (one is [NAMESPACE/]POD:/PATH or KIND/NAME:/PATH)",
		UsageText: `skein cp web.conf web-1:/etc/web.conf
skein cp web-1:/var/log ./logs     copy a directory recursively
skein cp ./site/. deploy/web:/srv  copy only a directory's contents
skein cp dump.sql deploy/db:/tmp/  copy to the first ready Pod
tar c . | skein cp - web-1:/srv    extract; the image needs no tar
skein cp web-1:/srv - > srv.tar    write a tar archive

# Copy a directory, or all files, from a snapshot of the claim data
skein cp data@before-upgrade:uploads ./uploads
skein cp data@before-upgrade:. ./all

# Copy a file from a snapshot of a project's host path
skein cp ./data@before-release-7:wiki.db wiki.db`,
		Description: "Modes, modification times and links inside a directory are preserved. The source itself " +
			"cannot be a symbolic link. Files copied into a container are owned by the container's user. " +
			"Devices, pipes and sockets are skipped. When you copy from a container, an absolute link " +
			"into the copied directory becomes relative, and a link that points outside it is " +
			"skipped.\n\n" +
			"The source can also be [NAMESPACE/]CLAIM@SNAPSHOT:PATH, where PATH is relative to the " +
			"volume's root. A host path, such as ./data, can stand for the claim. \"skein volume " +
			"snapshot CLAIM --list\" shows the snapshots. No Pod needs to run. Absolute links in a snapshot are skipped. Deleting the snapshot meanwhile fails the " +
			"copy, and may leave incomplete files.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "container", Aliases: []string{"c"}, Usage: "container `NAME` (default: the Compose service's, or else the first)"},
			cmdutil.QuietFlag(),
		},
		Action: s.Action(runCopy),
	}
}

// location is a local path or a path in a container.
type location struct {
	namespace, pod string // empty for a local path; pod may be a workload as KIND/NAME
	path           string
}

// podKinds lists the kinds that can be given in place of a Pod, as in "skein exec".
var podKinds = []string{"Pod", "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job"}

// cutRemote splits an argument at its first colon. remote is false for a local path.
func cutRemote(text string) (before, after string, remote bool) {
	before, after, remote = strings.Cut(text, ":")
	switch {
	case !remote, before == "", before[0] == '.', before[0] == '/', strings.Count(before, "/") > 1,
		runtime.GOOS == "windows" && len(before) == 1:
		return "", "", false
	}
	return before, after, true
}

// parseLocation parses PATH, [NAMESPACE/]POD:/PATH or KIND/NAME:/PATH.
func parseLocation(text string) (location, error) {
	before, after, remote := cutRemote(text)
	if !remote {
		return location{path: text}, nil
	}
	p := location{path: after}
	var ok bool
	if p.namespace, p.pod, ok = strings.Cut(before, "/"); !ok || slices.Contains(podKinds, resource.LookupKind(p.namespace).Name) {
		p.namespace = ""
		p.pod = before
	}
	if !path.IsAbs(after) {
		return p, clierr.Usage(`start it with "/", as in `+before+":/"+after, "container path %q must be absolute", after)
	}
	return p, nil
}

func runCopy(s *cmdutil.Session, c *cli.Context) error {
	if c.NArg() < 2 {
		return clierr.MissingArg(c, "a source and a destination")
	}
	if c.NArg() > 2 {
		return clierr.UnexpectedArg(c, c.Args().Get(2))
	}
	if snapshot, ok := parseSnapshot(c.Args().Get(1)); ok {
		return snapshot.readOnlyError()
	}
	if snapshot, ok := parseSnapshot(c.Args().Get(0)); ok {
		return copyFromSnapshot(s, c, snapshot, c.Args().Get(1))
	}
	if snapshot, ok := parseHostSnapshot(c.Args().Get(0), c.Args().Get(1)); ok {
		return copyFromSnapshot(s, c, snapshot, c.Args().Get(1))
	}
	from, err := parseLocation(c.Args().Get(0))
	if err != nil {
		return err
	}
	to, err := parseLocation(c.Args().Get(1))
	if err != nil {
		return err
	}
	if (from.pod == "") == (to.pod == "") {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "one path must be in a container, as POD:/PATH, and the other must be local")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	for _, p := range []location{from, to} {
		if p.pod != "" && !utf8.ValidString(p.path) {
			return clierr.Failed("copy the parent directory instead", "container path %q is not valid UTF-8", p.path)
		}
	}
	if from.namespace+to.namespace == "" {
		target.EnterProject(s, c, cluster, from.pod+to.pod) // exactly one is set
	}

	ref, service := live.ContainerRef(c.Context, cluster, cmp.Or(from.namespace, to.namespace, cluster.Namespace), from.pod+to.pod)
	container := cmp.Or(c.String("container"), service)
	if from.pod != "" {
		return target.SuggestName(s, c, cluster, copyOut(c.Context, s, cluster, &skeinv1.CopyOutRequest{Pod: ref, Container: container, Path: from.path}, to.path), from.pod)
	}
	start := &skeinv1.CopyInStart{Pod: ref, Container: container, Path: to.path, Archive: from.path == "-" || archive.ContentsOnly(from.path)}
	return target.SuggestName(s, c, cluster, copyIn(c.Context, s, cluster, start, from.path), to.pod)
}

func copyIn(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, start *skeinv1.CopyInStart, from string) error {
	if from != "-" { // check before changing anything in the container
		if err := archive.CheckReadable(from); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // makes the server discard an incomplete copy
	stream, err := cluster.CopyIn(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&skeinv1.CopyInRequest{Start: start}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	bar := s.NewBar("copying")
	defer bar.Clear()
	out := bufio.NewWriterSize(io.MultiWriter(archive.ChunkWriter{Stream: stream}, bar.Counter(0)), archive.ChunkSize)
	p := &archive.Packer{Warn: warnBelow(s, bar)}
	if from == "-" {
		_, err = io.Copy(out, s.Stdin)
	} else {
		err = p.Pack(out, from)
	}
	if err = errors.Join(err, out.Flush()); err != nil && !errors.Is(err, archive.ErrStreamClosed) {
		return err
	}
	resp, err := stream.CloseAndReceive()
	bar.Clear()
	if err != nil {
		return err
	}
	for _, n := range resp.GetNotices() {
		s.WarnSkipped(n)
	}
	if from == "-" {
		return nil
	}
	return reportCopy(s, p.Files-len(resp.GetNotices()), p.Dangling)
}

// warnBelow returns a function that reports a skipped file, after it has erased the bar.
func warnBelow(s *cmdutil.Session, bar *output.Bar) func(string) {
	return func(notice string) {
		bar.Clear()
		s.WarnSkipped(notice)
	}
}

// reportCopy reports dangling symbolic links, and returns an error if every file was skipped.
func reportCopy(s *cmdutil.Session, files int, dangling []string) error {
	const maxListed = 5
	if more := len(dangling) - maxListed; more > 0 {
		dangling = append(dangling[:maxListed:maxListed], fmt.Sprintf("%d more", more))
	}
	if len(dangling) > 0 {
		fmt.Fprintf(s.Stderr, "note: the targets of these symbolic links were not copied: %s\n", textutil.Sanitize(strings.Join(dangling, ", ")))
	}
	if files <= 0 && s.Skipped > 0 {
		return clierr.Failed("", "nothing was copied")
	}
	return nil
}

func copyOut(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, request *skeinv1.CopyOutRequest, to string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := cluster.CopyOut(ctx, request)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // Receive reports any error
	return receiveFiles(s, stream, request.GetPath(), to)
}

// receiveFiles extracts the archive of the remote path from to the local path to. If that is "-", it
// writes the archive to stdout.
func receiveFiles(s *cmdutil.Session, stream archive.Stream, from, to string) error {
	tar := &archive.StreamReader{Warn: s.WarnSkipped, Stream: stream}
	if to == "-" {
		if err := archive.RestoreHardLinks(s.Stdout, tar); err != nil {
			return err
		}
		_, err := io.Copy(io.Discard, tar) // read the final notices
		return err
	}
	if _, err := tar.Peek(); err != nil { // fail before creating any local file
		return err
	}
	_, statErr := os.Stat(to)

	bar := s.NewBar("copying")
	tar.Warn = warnBelow(s, bar)
	files, dangling, err := archive.Unpack(io.TeeReader(tar, bar.Counter(0)), from, filepath.Clean(to), tar.Warn)
	bar.Clear()
	if err != nil {
		return err
	}
	if _, err = io.Copy(io.Discard, tar); err != nil { // read the final notices
		return err
	}
	inside := filepath.Join(to, topName(from))
	if info, err := os.Stat(inside); statErr == nil && err == nil && info.IsDir() && !archive.ContentsOnly(from) {
		fmt.Fprintf(s.Stderr, "note: %s exists, so the copy is in %s; use %s/. to copy only the contents\n",
			textutil.Sanitize(to), textutil.Sanitize(inside), textutil.Sanitize(strings.TrimRight(from, "/")))
	}
	return reportCopy(s, files, dangling)
}

// topName returns the first element of the names in the archive of a remote path.
func topName(from string) string {
	name := path.Base(path.Join("/", from))
	if name == "/" {
		return "root"
	}
	return name
}
