package cp

import (
	"context"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const snapshotUsage = "usage: skein cp [NAMESPACE/]CLAIM@SNAPSHOT:PATH DEST"

// A snapshotPath is a path in a snapshot of a claim or a host path.
type snapshotPath struct {
	namespace string // empty for the current one
	claim     string // or a host path
	snapshot  string
	path      string
}

// parseSnapshot parses [NAMESPACE/]CLAIM@SNAPSHOT:PATH, and reports whether text has that form. It
// cannot be mistaken for a path in a container, because the name of a Pod or workload has no "@".
func parseSnapshot(text string) (snapshotPath, bool) {
	before, path, remote := cutRemote(text)
	claim, snapshot, found := strings.Cut(before, "@")
	if !remote || !found {
		return snapshotPath{}, false
	}

	p := snapshotPath{claim: claim, snapshot: snapshot, path: path}
	if namespace, name, qualified := strings.Cut(claim, "/"); qualified {
		p.namespace = namespace
		p.claim = name
	}
	return p, true
}

var hostSnapshot = regexp.MustCompile(`(?s)^([./~].*?)@([a-z0-9-]+):(.*)$`)

// parseHostSnapshot parses a source of the form HOSTPATH@SNAPSHOT:PATH. That is also a valid local path, and
// means one if the destination is in a container.
func parseHostSnapshot(source, destination string) (snapshotPath, bool) {
	_, _, toContainer := cutRemote(destination)
	match := hostSnapshot.FindStringSubmatch(source)
	if match == nil || toContainer {
		return snapshotPath{}, false
	}
	return snapshotPath{claim: match[1], snapshot: match[2], path: match[3]}, true
}

// readOnlyError refuses p as a destination.
func (p snapshotPath) readOnlyError() error {
	return clierr.Usage(`to change the volume, copy to a Pod that mounts it; for a local path, start with "./"`,
		"cannot copy to %s@%s: snapshots are read-only", p.claim, p.snapshot)
}

// checkSource returns an error if p is incomplete or cannot be sent.
func (p snapshotPath) checkSource() error {
	switch {
	case p.claim == "" || p.snapshot == "":
		return clierr.Usage(snapshotUsage, `the source needs a claim before the "@", and a snapshot after it`)
	case p.path == "":
		return clierr.Usage(`the path "." selects all files`, "the source needs a path in the snapshot")
	case !utf8.ValidString(p.path):
		return clierr.Failed("copy the parent directory instead", "snapshot path %q is not valid UTF-8", p.path)
	}
	return nil
}

// relativePath returns the path in a form that is never absolute. An absolute link refers to the
// files of a container, in which the volume may be mounted anywhere, so it must not be resolved
// against this path.
func (p snapshotPath) relativePath() string {
	relative := strings.TrimLeft(p.path, "/")
	if relative == "" || relative == "." {
		return "./" + relative // see archive.ContentsOnly
	}
	return relative
}

func copyFromSnapshot(s *cmdutil.Session, c *cli.Context, from snapshotPath, to string) error {
	if err := from.checkSource(); err != nil {
		return err
	}
	if _, _, remote := cutRemote(to); remote {
		return clierr.Usage("copy the files to a local directory, and from there to the Pod",
			"the destination of a copy from a snapshot must be local")
	}
	if c.IsSet("container") {
		return clierr.Usage(snapshotUsage, "--container does not apply to a snapshot")
	}

	cluster, err := connectForSnapshot(s, c, &from)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(c.Context)
	defer cancel()
	request := &skeinv1.ReadSnapshotRequest{Namespace: from.namespace, Claim: from.claim, Snapshot: from.snapshot, Path: from.path}
	stream, err := cluster.ReadSnapshot(ctx, request)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // Receive reports any error

	return receiveFiles(s, stream, from.relativePath(), to)
}

// connectForSnapshot returns the cluster, and resolves the namespace and the claim of from.
func connectForSnapshot(s *cmdutil.Session, c *cli.Context, from *snapshotPath) (*client.Cluster, error) {
	if from.namespace != "" {
		return s.Connect(c)
	}

	cluster, name, err := target.ConnectForData(s, c, from.claim)
	if err != nil {
		return nil, err
	}
	from.namespace = cluster.Namespace
	from.claim = name
	return cluster, nil
}
