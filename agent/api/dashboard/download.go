package dashboard

import (
	"archive/tar"
	"context"
	"io"
	"mime"
	"net/http"
	"path"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// PathDownload is the path of downloads, below the dashboard's.
const PathDownload = "download"

// heldBytes is how much of a file's end waits for the result of the read. A node may find damage only after
// it has sent the data, and a browser must not save such a file as complete.
const heldBytes = 64 << 10

// serveDownload sends a regular file from a snapshot. The file is untrusted, so no response may be rendered.
func (s *server) serveDownload(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Security-Policy", "sandbox; default-src 'none'")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")

	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	began, err := s.download(ctx, w, snapshotFileIn(r.URL.Query()))
	if err == nil {
		return
	}
	if began {
		panic(http.ErrAbortHandler) // the browser marks the download as failed
	}

	f := s.failure(ctx, err)
	http.Error(w, f.Message+"\n"+f.Hint, f.status)
}

// download reports whether it has begun the response.
func (s *server) download(ctx context.Context, w http.ResponseWriter, file snapshotFile) (began bool, _ error) {
	if err := s.Backend.Authorize(ctx, readFiles(file.Namespace)); err != nil {
		return false, err
	}
	stream, err := s.snapshots.ReadSnapshot(ctx, file.request())
	if err != nil {
		return false, err
	}
	defer func() { _ = stream.Close() }() // Receive reports any error

	chunks := &chunkReader{receive: stream.Receive}
	archive := tar.NewReader(chunks)
	header, err := archive.Next()
	if err != nil && err != io.EOF { //nolint:errorlint // the end of an archive is never wrapped
		return false, err
	}
	if err != nil || header.Typeflag != tar.TypeReg {
		return false, backend.BadRequest(`only a regular file can be downloaded; "skein cp" also copies directories`)
	}

	held := make([]byte, min(header.Size, heldBytes))
	if streamed := header.Size - int64(len(held)); streamed > 0 {
		began = true
		setAttachment(w.Header(), header)
		if _, err := io.CopyN(w, archive, streamed); err != nil {
			return began, err
		}
	}
	if _, err := io.ReadFull(archive, held); err != nil {
		return began, err
	}
	if _, err := io.Copy(io.Discard, chunks); err != nil {
		return began, err
	}

	if !began {
		setAttachment(w.Header(), header)
	}
	_, err = w.Write(held)
	return true, err
}

func setAttachment(h http.Header, file *tar.Header) {
	name := strings.NewReplacer("\n", "_", "\t", "_").Replace(plainText(path.Base(file.Name)))
	h.Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
	h.Set("Content-Type", "application/octet-stream")
	h.Set("Content-Length", strconv.FormatInt(file.Size, 10))
}

// A chunkReader reads the archive in a stream of messages.
type chunkReader struct {
	receive func() (*skeinv1.CopyOutResponse, error)
	rest    []byte
	err     error
}

func (c *chunkReader) Read(p []byte) (int, error) {
	for len(c.rest) == 0 {
		if c.err != nil {
			return 0, c.err
		}

		var message *skeinv1.CopyOutResponse
		message, c.err = c.receive()
		c.rest = message.GetChunk()
	}

	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}
