package localfiles

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/archive"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/backup/tartree"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Upload prepares the cluster for a release with the given edits. It calls pinJobs, and sends the
// files that differ from their claims' records. It changes no claim.
func Upload(ctx context.Context, cluster *client.Cluster, copies []compose.LocalCopy, edits []*skeinv1.LocalFiles) error {
	if err := pinJobs(ctx, cluster, edits); err != nil {
		return err
	}

	for _, dir := range copies {
		i := slices.IndexFunc(edits, func(edit *skeinv1.LocalFiles) bool { return edit.GetClaim() == dir.Claim })
		if i < 0 || edits[i].GetRecordOnly() {
			continue
		}

		if err := uploadChanges(ctx, cluster, dir, edits[i].GetIndex()); err != nil {
			failure := *clierr.From(err)
			failure.Message = dir.At + ": upload " + DisplayPath(dir.Path) + ": " + failure.Message
			return &failure
		}
	}
	return nil
}

func uploadChanges(ctx context.Context, cluster *client.Cluster, dir compose.LocalCopy, index Index) error {
	recorded, _, err := readRecorded(ctx, cluster, dir.Claim)
	if err != nil {
		return err
	}
	changed := maps.Clone(index)
	maps.DeleteFunc(changed, func(name, sum string) bool { return recorded.Index[name] == sum })

	start := &skeinv1.UploadFilesStart{Namespace: cluster.Namespace, Claim: dir.Claim, Index: changed, SetOwner: dir.IsFile}
	return cluster.Repeat(ctx, func(ctx context.Context) error { return send(ctx, cluster, dir, start) })
}

// send makes one attempt at an upload. After an error, the caller must cancel ctx.
func send(ctx context.Context, cluster *client.Cluster, dir compose.LocalCopy, start *skeinv1.UploadFilesStart) error {
	stream, err := cluster.UploadFiles(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&skeinv1.UploadFilesRequest{Start: start}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	err = pack(chunkWriter(stream.Send), dir, start.GetIndex())
	if err != nil && !errors.Is(err, archive.ErrStreamClosed) {
		return err
	}
	_, err = stream.CloseAndReceive()
	return err
}

// A chunkWriter sends each write as a message.
type chunkWriter func(*skeinv1.UploadFilesRequest) error

func (w chunkWriter) Write(b []byte) (int, error) {
	if w(&skeinv1.UploadFilesRequest{Chunk: slices.Clone(b)}) != nil {
		return 0, archive.ErrStreamClosed // the response has the reason
	}
	return len(b), nil
}

// pack writes a tar archive with the files of an index.
func pack(w io.Writer, dir compose.LocalCopy, index Index) error {
	buffered := bufio.NewWriterSize(w, archive.ChunkSize)
	out := tar.NewWriter(buffered)
	err := Walk(dir, func(localName, name string, info fs.FileInfo) error {
		if index[name] == "" || !info.Mode().IsRegular() {
			return nil
		}
		return packFile(out, localName, name, info)
	})
	if err != nil {
		return err
	}

	if err := out.Close(); err != nil {
		return err
	}
	return buffered.Flush()
}

func packFile(out *tar.Writer, localName, name string, info fs.FileInfo) error {
	packer := tartree.Packer{CopyLinks: true} // each name of the index has its own content
	entry, err := packer.Open(localName, name, info)
	if err != nil {
		return clierr.Unreadable(err)
	}
	defer entry.Close()

	if err := out.WriteHeader(entry.Header); err != nil {
		return err
	}
	_, err = io.CopyN(out, entry.Content, entry.Size)
	if errors.Is(err, io.EOF) {
		return clierr.Failed("try again", "%s changed while it was being uploaded", name)
	}
	return err
}
