// Package cp implements the cp command.
package cp

import (
	"bufio"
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
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "cp",
		Category:  cmdutil.GroupInside,
		Usage:     "copy files into and out of a container",
		ArgsUsage: "FROM TO, one of them [NAMESPACE/]POD:/PATH or KIND/NAME:/PATH",
		UsageText: `skein cp web.conf web-1:/etc/web.conf
skein cp web-1:/var/log ./logs        a folder with all in it
skein cp ./site/. deploy/web:/srv     what is in a folder, into another
skein cp dump.sql deploy/db:/tmp/     the first Pod that is ready
tar c . | skein cp - web-1:/srv       unpacked there; no tar is needed in the image
skein cp web-1:/srv - > srv.tar       as a tar`,
		Description: "Modes, times and the links in a folder are kept; links are not followed, and one by itself is not copied. Files belong to the container's user. Devices, pipes and sockets are skipped.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "container", Aliases: []string{"c"}, Usage: "of the container `NAME`; else the first"},
		},
		Action: s.Action(runCopy),
	}
}

// A place is a path here, or in a container.
type place struct {
	namespace, pod string // empty: here; pod may be KIND/NAME of what makes Pods
	path           string
}

// makePods are the kinds whose names may stand for that of a Pod, as for "skein exec".
var makePods = []string{"Pod", "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job"}

// parsePlace reads PATH, [NAMESPACE/]POD:/PATH or KIND/NAME:/PATH.
func parsePlace(text string) (place, error) {
	before, after, remote := strings.Cut(text, ":")
	switch {
	case !remote, before == "", before[0] == '.', before[0] == '/', strings.Count(before, "/") > 1,
		runtime.GOOS == "windows" && len(before) == 1:
		return place{path: text}, nil
	}
	p := place{path: after}
	var ok bool
	if p.namespace, p.pod, ok = strings.Cut(before, "/"); !ok || slices.Contains(makePods, resource.LookupKind(p.namespace).Name) {
		p.namespace, p.pod = "", before
	}
	if !path.IsAbs(after) {
		return p, clierr.Usage("skein cp "+before+":/"+after, "%q is no path from the root of the container", after)
	}
	return p, nil
}

func runCopy(s *cmdutil.Session, c *cli.Context) error {
	if c.NArg() < 2 {
		return clierr.MissingArg(c, "where from and where to")
	}
	if c.NArg() > 2 {
		return clierr.UnexpectedArg(c, c.Args().Get(2))
	}
	from, err := parsePlace(c.Args().Get(0))
	if err != nil {
		return err
	}
	to, err := parsePlace(c.Args().Get(1))
	if err != nil {
		return err
	}
	if (from.pod == "") == (to.pod == "") {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "one of the two must be in a container, as POD:/PATH, and the other one here")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	for _, p := range []place{from, to} {
		if p.pod != "" && !utf8.ValidString(p.path) {
			return clierr.Failed("copy the directory that contains it", "the path %q in the container is not UTF-8", p.path)
		}
	}
	if from.namespace+to.namespace == "" {
		target.EnterProject(s, c, cluster, from.pod+to.pod) // one of them has one
	}
	ref := func(p place) *skeinv1.ObjectRef {
		ns := p.namespace
		if ns == "" {
			ns = cluster.Namespace
		}
		return resource.PodRef(c.Context, cluster, ns, p.pod)
	}
	if from.pod != "" {
		return target.SuggestName(s, c, cluster, copyOut(c.Context, s, cluster, &skeinv1.CopyOutRequest{Pod: ref(from), Container: c.String("container"), Path: from.path}, to.path), from.pod)
	}
	start := &skeinv1.CopyInStart{Pod: ref(to), Container: c.String("container"), Path: to.path, Archive: from.path == "-" || archive.MeansContents(from.path)}
	return target.SuggestName(s, c, cluster, copyIn(c.Context, s, cluster, start, from.path), to.pod)
}

func copyIn(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, start *skeinv1.CopyInStart, from string) error {
	if from != "-" { // before anything is changed there
		if err := archive.CheckReadable(from); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // what is not whole is taken back there
	stream, err := cluster.CopyIn(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&skeinv1.CopyInRequest{Start: start}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	out := bufio.NewWriterSize(archive.ChunkWriter{Stream: stream}, archive.ChunkSize)
	p := &archive.Packer{Warn: s.WarnSkipped}
	if from == "-" {
		_, err = io.Copy(out, s.Stdin)
	} else {
		err = p.Pack(out, from)
	}
	if err = errors.Join(err, out.Flush()); err != nil && !errors.Is(err, archive.ErrStreamClosed) {
		return err
	}
	answer, err := stream.CloseAndReceive()
	if err != nil {
		return err
	}
	for _, n := range answer.GetNotices() {
		s.WarnSkipped(n)
	}
	if from == "-" {
		return nil
	}
	return copied(s, p.Files-len(answer.GetNotices()), p.Loose)
}

// copied tells of links that lead to nothing where they are now, and fails if all was left out.
func copied(s *cmdutil.Session, files int, loose []string) error {
	const most = 5
	if more := len(loose) - most; more > 0 {
		loose = append(loose[:most:most], fmt.Sprintf("%d more", more))
	}
	if len(loose) > 0 {
		fmt.Fprintf(s.Stderr, "note: links to what was not copied with them: %s\n", textutil.Sanitize(strings.Join(loose, ", ")))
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
	defer func() { _ = stream.Close() }() // what matters was said by Receive
	tar := &archive.StreamReader{Session: s, Stream: stream}
	if to == "-" {
		if err := archive.RestoreHardLinks(s.Stdout, tar); err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, tar) // what it says last
		return err
	}
	if _, err := tar.Peek(); err != nil { // before anything is made here
		return err
	}
	_, before := os.Stat(to)
	files, loose, err := archive.Unpack(tar, filepath.Clean(to), archive.MeansContents(request.GetPath()), s.WarnSkipped)
	if err != nil {
		return err
	}
	if _, err = io.Copy(io.Discard, tar); err != nil { // what it says last
		return err
	}
	inside := filepath.Join(to, path.Base(request.GetPath()))
	if info, err := os.Stat(inside); before == nil && err == nil && info.IsDir() && !archive.MeansContents(request.GetPath()) {
		fmt.Fprintf(s.Stderr, "note: %s exists, so the copy is %s; with %s/. only the contents are copied\n",
			textutil.Sanitize(to), textutil.Sanitize(inside), textutil.Sanitize(strings.TrimRight(request.GetPath(), "/")))
	}
	return copied(s, files, loose)
}
