package directories

import (
	"bufio"
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/directory"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Read streams a file or a directory of the snapshot as a tar archive.
func (t *Target) Read(ctx context.Context, name string, send func(*skeinv1.CopyOutResponse) error) error {
	source, err := t.source(ctx, name)
	if err != nil {
		return err
	}

	var sendErr error
	archive := bufio.NewWriterSize(chunkWriter(func(part *skeinv1.ReadLocalSnapshotResponse) error {
		sendErr = send(&skeinv1.CopyOutResponse{Chunk: slices.Clone(part.GetChunk())}) // the dashboard receives it without a copy
		return sendErr
	}), chunkSize)
	notices, err := t.server.Node(source.node).Read(ctx, source.path, archive)
	if sendErr != nil {
		return sendErr
	}
	if err != nil {
		return t.explainRead(ctx, err)
	}
	if err := archive.Flush(); err != nil {
		return err
	}

	if source.isOneOfSeveral {
		notices = append(notices, "several nodes have "+t.label(t.Name)+"; these are the files of node "+source.node)
	}
	for _, notice := range notices {
		if err := send(&skeinv1.CopyOutResponse{Notice: validText(notice)}); err != nil {
			return err
		}
	}
	return nil
}

// List returns the entries of a directory in the snapshot.
func (t *Target) List(ctx context.Context, name string) (*skeinv1.SnapshotListing, error) {
	source, err := t.source(ctx, name)
	if err != nil {
		return nil, err
	}
	listing, err := t.server.Node(source.node).List(ctx, source.path)
	if err != nil {
		return nil, t.explainRead(ctx, err)
	}
	return listing, nil
}

// A source is the place of a file in a snapshot.
type source struct {
	node           string
	path           *skeinv1.DirectorySnapshotPath
	isOneOfSeveral bool // other nodes have a host path of that name
}

func (t *Target) source(ctx context.Context, name string) (*source, error) {
	if err := t.authorizeRead(ctx); err != nil {
		return nil, err
	}
	snapshot, err := t.snapshot()
	if err != nil {
		return nil, err
	}

	saved := slices.DeleteFunc(snapshot.Named(t.Name), func(m directory.Member) bool { return m.Problem != "" })
	if len(saved) == 0 {
		return nil, refuse(t.listHint(), "snapshot %s lacks %s, because %s", snapshot.Name, t.label(t.Name), problemOf(snapshot, t.Name))
	}
	node := saved[0].Node
	if status := backend.UnreadyStatus(t.server.Cfg.Consensus.Store(), node); status != "" {
		return nil, refuse(`check the nodes with "skein node ls"; the snapshot can be read when that one is ready`,
			"snapshot %s of %s is on node %s, which is unavailable (%s)", snapshot.Name, t.label(t.Name), node, status)
	}

	path := &skeinv1.DirectorySnapshotPath{Snapshot: snapshot.ID, Directory: t.Name, Path: []byte(name)}
	return &source{node: node, path: path, isOneOfSeveral: len(saved) > 1}, nil
}

func (t *Target) explainRead(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, fs.ErrNotExist):
		return notFound("the path is relative to "+t.label(t.Name)+", not to the container's root", "%s", validText(err.Error()))
	}
	return refuse("", "cannot read the snapshot: %s", validText(err.Error()))
}

// validText makes a text with file names fit for a message, whose strings must be valid UTF-8.
func validText(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }
