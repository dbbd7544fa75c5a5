package cli

import (
	"archive/tar"
	"bytes"
	"context"
	"io"
	"path"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakeSnapshotFiles serves the same files for every snapshot.
type fakeSnapshotFiles struct {
	skeinv1connect.UnimplementedVolumeSnapshotReadServiceHandler
}

// ReadSnapshot sends a small tree. For the snapshot "deleted", an error follows the whole archive.
func (fakeSnapshotFiles) ReadSnapshot(_ context.Context, req *skeinv1.ReadSnapshotRequest, stream skeinv1connect.VolumeSnapshotReadServiceReadSnapshotServerStream) error {
	const content = "text\n"
	file := func(name string) tar.Header {
		return tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o640, Size: int64(len(content))}
	}
	link := func(name, to string) tar.Header {
		return tar.Header{Name: name, Typeflag: tar.TypeSymlink, Mode: 0o777, Linkname: to}
	}
	dir := func(name string) tar.Header { return tar.Header{Name: name, Typeflag: tar.TypeDir, Mode: 0o750} }

	trees := map[string][]tar.Header{
		"/uploads/a": {file("a")},
		"/uploads":   {dir("uploads/"), file("uploads/a"), link("uploads/near", "a")},
		"/": {
			dir("root/"), link("root/absolute", "/etc/passwd"), link("root/up", "../secret"),
			dir("root/uploads/"), file("root/uploads/a"),
		},
	}
	source := path.Join("/", req.GetPath())
	if trees[source] == nil {
		return apiError(connect.CodeNotFound, clierr.ExitFailed, "", "in the snapshot, %s does not exist", source)
	}

	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, h := range trees[source] {
		if err := w.WriteHeader(&h); err != nil {
			return err
		}
		if _, err := io.WriteString(w, content[:h.Size]); err != nil {
			return err
		}
	}
	if err := w.Close(); err != nil {
		return err
	}
	if err := stream.Send(&skeinv1.CopyOutResponse{Chunk: archive.Bytes()}); err != nil {
		return err
	}

	if req.GetSnapshot() == "deleted" {
		return apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "", "the snapshot was deleted or dropped during the read")
	}
	return nil
}
