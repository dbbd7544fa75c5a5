package upload

import (
	"archive/tar"
	"bufio"
	"bytes"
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

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// ChunkSize is how much of the file a message carries, in bytes.
const ChunkSize = 256 << 10

// PrintWarnings prints the warnings of an import or a push.
func PrintWarnings(s *cmdutil.Session, response *skeinv1.ImportImageResponse) {
	for _, text := range response.GetWarnings() {
		fmt.Fprintf(s.Stderr, "warning: %s\n", textutil.Sanitize(text))
	}
}

// Meter tells how much of a file has been sent.
type Meter struct {
	Progress *output.Progress
	Size     int64 // of the file, 0 where it is not known
	sent     int64
	told     int64
}

func (m *Meter) Subject() string { return "sending" }

func (m *Meter) Add(n int) {
	m.sent += int64(n)
	if m.sent-m.told < 1<<20 {
		return
	}
	m.told = m.sent
	text := textutil.Megabytes(m.sent)
	if m.Size > 0 {
		text += " of " + textutil.Megabytes(m.Size)
	}
	m.Progress.Update(m.Subject(), "", text)
}

// maxListing bounds the documents of an archive that are sent with its list.
const maxListing = 4 << 20

// PushArchive uploads the parts of an image archive that the cluster lacks, and reports to out.
func PushArchive(s *cmdutil.Session, c *cli.Context, start *skeinv1.PushStart, archive io.ReadSeeker, out io.Writer) error {
	entries, err := list(archive)
	if err != nil {
		return clierr.Failed("it is made by \"docker save "+start.GetReference()+" -o FILE.tar\", or is any OCI layout as a tar", "read the archive: %v", err)
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	stream, err := cluster.PushImage(c.Context)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()
	start.Entries = entries
	if err := stream.Send(&skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Start{Start: start}}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	needs, err := stream.Receive()
	if err != nil {
		return err
	}
	sent, err := sendParts(s, archive, entries, needs.GetNeeds().GetEntries(), stream)
	if err != nil && !errors.Is(err, io.EOF) { // io.EOF: the server ended it, and says why below
		return err
	}
	last, err := stream.Receive()
	if err != nil {
		return err
	}
	PrintWarnings(s, last.GetDone())
	var there int64
	for _, e := range entries {
		if e.GetDigest() != "" && len(e.GetData()) == 0 {
			there += e.GetSize()
		}
	}
	for _, name := range last.GetDone().GetReferences() {
		fmt.Fprintf(out, "%s pushed to %s: %s sent, %s was there\n", textutil.Sanitize(name), textutil.Sanitize(last.GetDone().GetNode()), textutil.Megabytes(sent), textutil.Megabytes(max(0, there-sent)))
	}
	return nil
}

// ImageArchive finds the file that holds an image, which is read twice: the one that is
// named, or a copy of standard input, or what this machine's docker or podman saves.
func ImageArchive(s *cmdutil.Session, c *cli.Context, ref string) (file *os.File, remove func(), err error) {
	if name := c.String("file"); name != "" && name != "-" {
		if file, err = os.Open(name); err != nil {
			return nil, nil, clierr.Unreadable(err)
		}
		return file, func() { _ = file.Close() }, nil
	}
	if file, err = os.CreateTemp("", "skein-push-"); err != nil {
		return nil, nil, clierr.Failed("", "keep a copy of the archive: %v", err)
	}
	remove = func() {
		_ = file.Close()
		_ = os.Remove(file.Name())
	}
	if c.String("file") == "-" {
		_, err = io.Copy(file, s.Stdin)
	} else {
		err = save(c.Context, ref, file)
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

// save has docker or podman write an image.
func save(ctx context.Context, ref string, to io.Writer) error {
	for _, program := range []string{"docker", "podman"} {
		at, err := exec.LookPath(program)
		if err != nil {
			continue
		}
		cmd := exec.CommandContext(ctx, at, "save", ref)
		var says bytes.Buffer
		cmd.Stdout, cmd.Stderr = to, &says
		if err := cmd.Run(); err != nil {
			return clierr.Failed("say with -f which file holds it", "%s save %s: %s", program, ref, textutil.Sanitize(firstLine(says.String())))
		}
		return nil
	}
	return clierr.Failed("say with -f which file holds it, or bring it from a registry by \"skein image pull\"", "there is neither docker nor podman here to take %s from", ref)
}

func firstLine(text string) string {
	line, _, _ := bytes.Cut([]byte(text), []byte("\n"))
	return string(line)
}

// files reads an archive's files in order. each must not keep the reader.
func files(archive io.ReadSeeker, each func(i int, h *tar.Header, r io.Reader) error) error {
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
		if err := each(i, h, t); err != nil {
			return err
		}
	}
}

// list tells what is in an archive: a digest of each file, and the documents by
// which a server finds its way in it.
func list(archive io.ReadSeeker) ([]*skeinv1.PushEntry, error) {
	var out []*skeinv1.PushEntry
	err := files(archive, func(_ int, h *tar.Header, r io.Reader) error {
		e := &skeinv1.PushEntry{Name: h.Name}
		out = append(out, e)
		switch h.Typeflag {
		case tar.TypeSymlink, tar.TypeLink:
			e.Link, e.Symbolic = h.Linkname, h.Typeflag == tar.TypeSymlink
			return nil
		case tar.TypeReg:
		default:
			return nil
		}
		sum := sha256.New()
		var kept bytes.Buffer
		to := io.Writer(sum)
		if name := path.Clean(h.Name); (name == "index.json" || name == "manifest.json") && h.Size <= maxListing {
			to = io.MultiWriter(sum, &kept)
		}
		n, err := io.Copy(to, r)
		e.Size, e.Digest, e.Data = n, fmt.Sprintf("sha256:%x", sum.Sum(nil)), kept.Bytes()
		return err
	})
	return out, err
}

// sendParts sends those files that are needed, in that order, and returns how many
// bytes they were.
func sendParts(s *cmdutil.Session, archive io.ReadSeeker, entries []*skeinv1.PushEntry, needed []int32, stream skeinv1connect.ImageServicePushImageClientStream) (int64, error) {
	m := &Meter{Progress: output.NewProgress(io.Discard, false, s.Columns)}
	if s.ErrTTY {
		m.Progress = output.NewProgress(s.Stderr, true, s.Columns)
	}
	want := map[int]bool{}
	for _, i := range needed {
		if int(i) < len(entries) {
			want[int(i)] = true
			m.Size += entries[i].GetSize()
		}
	}
	buffer := make([]byte, ChunkSize)
	err := files(archive, func(i int, _ *tar.Header, r io.Reader) error {
		for want[i] {
			n, err := io.ReadFull(r, buffer)
			ended := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
			if err != nil && !ended {
				return err
			}
			if n > 0 {
				part := &skeinv1.PushPart{Entry: int32(i), Chunk: buffer[:n]} //nolint:gosec // the server named it
				if err := stream.Send(&skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Part{Part: part}}); err != nil {
					return err
				}
				m.Add(n)
			}
			if ended {
				break
			}
		}
		return nil
	})
	m.Progress.Done(m.Subject(), "")
	if err == nil {
		err = stream.Send(&skeinv1.PushImageRequest{Message: &skeinv1.PushImageRequest_Complete{Complete: true}})
	}
	if err == nil {
		err = stream.CloseSend()
	}
	return m.sent, err
}
