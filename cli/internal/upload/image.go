package upload

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// ChunkSize is the payload size of one message, in bytes.
const ChunkSize = 256 << 10

// PrintWarnings prints the warnings of an import or a push.
func PrintWarnings(s *cmdutil.Session, response *skeinv1.ImportImageResponse) {
	for _, text := range response.GetWarnings() {
		fmt.Fprintf(s.Stderr, "warning: %s\n", textutil.Sanitize(text))
	}
}

// Storing describes the step after the upload of an image.
const Storing = "done; waiting for the node to verify and store the image"

// maxListing limits the size of the index files that are sent inline with an archive's entry list.
const maxListing = 4 << 20

// PushArchive uploads the parts of an image archive that the cluster lacks, and prints the result
// to out.
func PushArchive(ctx context.Context, s *cmdutil.Session, dial func() (*client.Cluster, error), start *skeinv1.PushStart, archive io.ReadSeeker, out io.Writer) error {
	reading := s.NewBar("reading the image")
	entries, err := listEntries(archive, reading.Counter(0))
	reading.Clear()
	if err != nil {
		return clierr.Failed(`create the archive with "docker save `+start.GetReference()+` -o FILE.tar", or use a tar archive of an OCI layout`, "read archive: %v", err)
	}
	cluster, err := dial()
	if err != nil {
		return err
	}
	start.Entries = entries
	start.Namespace = cmp.Or(start.GetNamespace(), cluster.Namespace)

	var last *skeinv1.PushImageResponse
	var sent int64
	err = cluster.Repeat(ctx, func(ctx context.Context) (err error) {
		last, sent, err = push(ctx, s, cluster, start, archive)
		return err
	})
	if err != nil {
		return err
	}

	PrintWarnings(s, last.GetDone())
	var total int64
	for _, e := range entries {
		if e.GetDigest() != "" && len(e.GetData()) == 0 {
			total += e.GetSize()
		}
	}
	for _, name := range last.GetDone().GetReferences() {
		fmt.Fprintf(out, "%s pushed to %s: %s sent, %s already present\n", textutil.Sanitize(name), textutil.Sanitize(last.GetDone().GetNode()), textutil.Megabytes(sent), textutil.Megabytes(max(0, total-sent)))
	}
	return nil
}

// push makes one attempt at a push. It returns the last response and the number of bytes sent.
func push(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, start *skeinv1.PushStart, archive io.ReadSeeker) (*skeinv1.PushImageResponse, int64, error) {
	stream, err := cluster.PushImage(ctx)
	if err != nil {
		return nil, 0, err
	}
	defer func() { _ = stream.Close() }()
	if err := stream.Send(&skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Start{Start: start}}); err != nil && !errors.Is(err, io.EOF) {
		return nil, 0, err
	}
	needs, err := stream.Receive()
	if err != nil {
		return nil, 0, err
	}

	bar := s.NewBar("sending")
	defer bar.Clear()
	sent, err := sendParts(bar, archive, start.GetEntries(), needs.GetNeeds().GetEntries(), stream)
	if err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Receive returns the server's error
		return nil, 0, err
	}

	bar.Describe(Storing)
	last, err := stream.Receive()
	return last, sent, err
}

// ImageArchive returns a file that contains the image. It is the file given with -f, a copy of
// stdin, or the output of the local docker or podman. The file is seekable, because the archive is
// read twice.
func ImageArchive(s *cmdutil.Session, c *cli.Context, ref string) (file *os.File, remove func(), err error) {
	if name := c.String("file"); name != "" && name != "-" {
		if file, err = os.Open(name); err != nil {
			return nil, nil, clierr.Unreadable(err)
		}
		return file, func() { _ = file.Close() }, nil
	}
	if file, err = os.CreateTemp("", "skein-push-"); err != nil {
		return nil, nil, clierr.Failed("", "create temporary file: %v", err)
	}
	remove = func() {
		_ = file.Close()
		_ = os.Remove(file.Name())
	}

	bar := s.NewBar("copying the image to a temporary file")
	defer bar.Clear()
	counted := io.MultiWriter(file, bar.Counter(0))
	if c.String("file") == "-" {
		_, err = io.Copy(counted, s.Stdin)
	} else {
		err = save(c.Context, ref, counted)
	}
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		remove()
		return nil, nil, err
	}
	return file, remove, nil
}

// save exports an image from docker or podman.
func save(ctx context.Context, ref string, w io.Writer) error {
	for _, program := range []string{"docker", "podman"} {
		programPath, err := exec.LookPath(program)
		if err != nil {
			continue
		}
		cmd := exec.CommandContext(ctx, programPath, "save", ref)
		var stderr bytes.Buffer
		cmd.Stdout = w
		cmd.Stderr = &stderr
		if err := cmd.Run(); err != nil {
			return clierr.Failed("use -f to specify an image archive instead", "%s save %s: %s", program, ref, textutil.Sanitize(firstLine(stderr.String())))
		}
		return nil
	}
	return clierr.Failed(`use -f to specify an image archive, or pull the image from a registry with "skein image pull"`, "cannot export %s: neither docker nor podman is installed", ref)
}

func firstLine(text string) string {
	line, _, _ := bytes.Cut([]byte(text), []byte("\n"))
	return string(line)
}

// walkArchive calls visit for each entry of an archive, in order. visit must not retain the reader.
func walkArchive(archive io.ReadSeeker, visit func(i int, h *tar.Header, r io.Reader) error) error {
	if _, err := archive.Seek(0, io.SeekStart); err != nil {
		return err
	}
	var r io.Reader = bufio.NewReaderSize(archive, 1<<20)
	if head, _ := r.(*bufio.Reader).Peek(2); bytes.Equal(head, []byte{0x1f, 0x8b}) {
		z, err := gzip.NewReader(r)
		if err != nil {
			return err
		}
		defer func() { _ = z.Close() }()
		r = z
	}
	t := tar.NewReader(r)
	for i := 0; ; i++ {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := visit(i, h, t); err != nil {
			return err
		}
	}
}

// listEntries returns the entries of an archive. Each file has its digest. Index files also have
// their contents, because the server needs them to interpret the archive. progress receives all files.
func listEntries(archive io.ReadSeeker, progress io.Writer) ([]*skeinv1.PushEntry, error) {
	var out []*skeinv1.PushEntry
	err := walkArchive(archive, func(_ int, h *tar.Header, r io.Reader) error {
		e := &skeinv1.PushEntry{Name: h.Name}
		out = append(out, e)
		switch h.Typeflag {
		case tar.TypeSymlink, tar.TypeLink:
			e.Link = h.Linkname
			e.Symbolic = h.Typeflag == tar.TypeSymlink
			return nil
		case tar.TypeReg:
		default:
			return nil
		}
		sum := sha256.New()
		var data bytes.Buffer
		w := io.Writer(sum)
		if name := path.Clean(h.Name); (name == "index.json" || name == "manifest.json") && h.Size <= maxListing {
			w = io.MultiWriter(sum, &data)
		}
		n, err := io.Copy(w, io.TeeReader(r, progress))
		e.Size = n
		e.Digest = fmt.Sprintf("sha256:%x", sum.Sum(nil))
		e.Data = data.Bytes()
		return err
	})
	return out, err
}

// sendParts sends the needed files in archive order and returns the number of bytes sent.
func sendParts(bar *output.Bar, archive io.ReadSeeker, entries []*skeinv1.PushEntry, needed []int32, stream skeinv1connect.ImageServicePushImageClientStream) (int64, error) {
	var sent, total int64
	want := map[int]bool{}
	for _, i := range needed {
		if int(i) < len(entries) {
			want[int(i)] = true
			total += entries[i].GetSize()
		}
	}
	buffer := make([]byte, ChunkSize)
	err := walkArchive(archive, func(i int, _ *tar.Header, r io.Reader) error {
		for want[i] {
			n, err := io.ReadFull(r, buffer)
			eof := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
			if err != nil && !eof {
				return err
			}
			if n > 0 {
				part := &skeinv1.PushPart{Entry: int32(i), Chunk: buffer[:n]}
				if err := stream.Send(&skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Part{Part: part}}); err != nil {
					return err
				}
				sent += int64(n)
				bar.Set(sent, total)
			}
			if eof {
				break
			}
		}
		return nil
	})
	if err == nil {
		err = stream.Send(&skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Complete{Complete: true}})
	}
	if err == nil {
		err = stream.CloseSend()
	}
	return sent, err
}
