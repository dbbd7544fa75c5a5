package project

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/internal/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// copyDir creates a claim's volume from a local directory and returns the volume's node. If node is
// not empty, the volume is created there.
func (v *volumeSetup) copyDir(dir compose.LocalCopy, node string) (string, error) {
	state, stateErr := readDirState(dir) // read first, so that the next apply detects edits made during the copy
	files := 0
	out, err := v.restore(&skeinv1.RestoreVolumeStart{Claim: dir.Claim, Node: node}, func(archive *volumeArchive) error {
		defer func() { files = archive.files }()
		return archive.addTree(dir)
	})
	if err != nil {
		f := *clierr.From(err)
		f.Message = dir.At + ": copy " + dir.Path + ": " + f.Message
		return "", &f
	}
	if stateErr == nil {
		if err := v.recordDir(dir, state); err != nil {
			return "", err
		}
	}
	fmt.Fprintf(v.Stdout, "persistentvolumeclaim/%s populated from %s: %s, %s, on %s\n",
		textutil.Sanitize(dir.Claim), textutil.Sanitize(dir.Path), filesText(files), bytesize.BinaryWithUnit(out.GetFilled().GetBytes()), textutil.Sanitize(out.GetNode()))
	if dir.IsFile {
		fmt.Fprintf(v.Stderr, "note: %s\n", textutil.Sanitize(dir.At+": "+DisplayPath(dir.Path)+" is stored in a volume, so the services that mount it must run on one node; a small file mounted with "+
			":ro does not need a volume"))
	}
	return out.GetNode(), nil
}

func filesText(n int) string {
	if n == 1 {
		return "1 file"
	}
	return fmt.Sprintf("%d files", n)
}

// restore replaces a claim's volume with a new one that contains the files added by fill. If fill
// fails, the claim is unchanged.
func (v *volumeSetup) restore(start *skeinv1.RestoreVolumeStart, fill func(*volumeArchive) error) (*skeinv1.RestoreVolumeResponse, error) {
	if err := v.applyClaims(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(v.c.Context)
	defer cancel()
	stream, err := v.cluster.RestoreVolume(ctx)
	if err != nil {
		return nil, err
	}
	start.Namespace, start.Archives = v.cluster.Namespace, 1
	reader, writer := io.Pipe()
	packed := make(chan error, 1)
	go func() {
		err := writeArchive(writer, start, v.Now(), fill)
		packed <- err
		_ = writer.CloseWithError(err) // always nil
	}()
	err = upload.SendArchives(stream.Send, start, []io.Reader{reader})
	_ = reader.Close() // stops the writer if the server has ended the call
	if packErr := <-packed; packErr != nil && !errors.Is(packErr, io.ErrClosedPipe) {
		return nil, packErr
	}
	if err != nil {
		return nil, err
	}
	return stream.CloseAndReceive()
}

// volumeArchive writes files in the backup format described in docs/reference/storage.md.
type volumeArchive struct {
	out   *tar.Writer
	sums  []string // lines of SHA256SUMS
	files int      // excluding directories
}

func newVolumeArchive(w io.Writer) *volumeArchive { return &volumeArchive{out: tar.NewWriter(w)} }

func writeArchive(w io.Writer, start *skeinv1.RestoreVolumeStart, now time.Time, fill func(*volumeArchive) error) error {
	packed := &plainZstd{w: w}
	a := newVolumeArchive(packed)
	writeFile := func(name string, text []byte) error {
		if err := a.out.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o600, Size: int64(len(text)), ModTime: now, Format: tar.FormatPAX}); err != nil {
			return err
		}
		_, err := a.out.Write(text)
		return err
	}
	metadata, err := json.Marshal(map[string]any{"format": 1, "id": start.GetClaim(), "claim": start.GetNamespace() + "/" + start.GetClaim(), "moment": now.UTC(), "size": spec.DefaultClaimSize})
	if err != nil {
		return err
	}
	if err := writeFile("volume.json", metadata); err != nil {
		return err
	}
	if err := fill(a); err != nil {
		return err
	}
	slices.SortFunc(a.sums, func(x, y string) int { return strings.Compare(x[sha256.Size*2:], y[sha256.Size*2:]) })
	if err := writeFile("SHA256SUMS", []byte(strings.Join(a.sums, ""))); err != nil {
		return err
	}
	return errors.Join(a.out.Close(), packed.Close())
}

// add writes one entry. name is relative to the volume's root, which is ".". Numeric owners are kept.
func (a *volumeArchive) add(name string, h *tar.Header, content io.Reader) error {
	h.Name, h.Format, h.Uname, h.Gname = path.Join("data", name), tar.FormatPAX, "", ""
	if h.Typeflag == tar.TypeDir {
		h.Name += "/"
	} else {
		a.files++
	}
	if err := a.out.WriteHeader(h); err != nil || h.Typeflag != tar.TypeReg {
		return err
	}
	hash := sha256.New()
	if _, err := io.CopyN(io.MultiWriter(a.out, hash), content, h.Size); err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	line := hex.EncodeToString(hash.Sum(nil)) + "  " + h.Name + "\n"
	if strings.ContainsAny(h.Name, "\\\n\r") { // escape the name as sha256sum does
		line = `\` + hex.EncodeToString(hash.Sum(nil)) + "  " + strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`).Replace(h.Name) + "\n"
	}
	a.sums = append(a.sums, line)
	return nil
}

// addTree adds a local directory to the archive. A nested path that is stored in another claim
// becomes an empty mount point.
func (a *volumeArchive) addTree(dir compose.LocalCopy) error {
	dirs := map[string]bool{}
	var addDir func(name string) error
	addDir = func(name string) error {
		if dirs[name] {
			return nil
		}
		if dirs[name] = true; name != "." {
			if err := addDir(path.Dir(name)); err != nil {
				return err
			}
		}
		return a.add(name, &tar.Header{Typeflag: tar.TypeDir, Mode: 0o755}, nil)
	}
	err := walkDir(dir, func(localName, name string, info fs.FileInfo) error {
		if info.IsDir() {
			dirs[name] = true
		} else if err := addDir(path.Dir(name)); err != nil {
			return err
		}
		return a.addLocal(localName, name, info)
	})
	for _, nested := range dir.Nested {
		if err == nil && !nested.IsFile {
			err = addDir(nested.Path)
		} else if err == nil {
			err = errors.Join(addDir(path.Dir(nested.Path)), a.add(nested.Path, &tar.Header{Typeflag: tar.TypeReg, Mode: 0o644}, strings.NewReader("")))
		}
	}
	return err
}

func (a *volumeArchive) addLocal(localName, name string, info fs.FileInfo) (err error) {
	link := ""
	switch mode := info.Mode(); {
	case mode&fs.ModeSymlink != 0:
		if link, err = os.Readlink(localName); err != nil {
			return err
		}
	case !mode.IsRegular() && !mode.IsDir():
		return nil // programs recreate their sockets and pipes
	}
	h, err := tar.FileInfoHeader(info, filepath.ToSlash(link))
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return a.add(name, h, nil)
	}
	file, err := os.Open(localName)
	if err != nil {
		return err
	}
	defer file.Close()
	return a.add(name, h, file)
}

// localPath returns the path of dir with symbolic links resolved.
func localPath(dir compose.LocalCopy) string {
	if resolved, err := filepath.EvalSymlinks(dir.Path); err == nil {
		return resolved
	}
	return dir.Path
}

// walkDir calls visit for each file and directory that belongs in dir's claim, with its local path
// and its name in the volume. A missing directory is treated as empty.
func walkDir(dir compose.LocalCopy, visit func(localName, name string, info fs.FileInfo) error) error {
	root := localPath(dir)
	return filepath.Walk(root, func(localName string, info fs.FileInfo, err error) error {
		if localName == root && errors.Is(err, fs.ErrNotExist) && !dir.IsFile {
			return nil
		}
		rel, relErr := filepath.Rel(root, localName)
		name := filepath.ToSlash(rel)
		nested := slices.ContainsFunc(dir.Nested, func(n compose.Nested) bool { return n.Path == name })
		switch {
		case nested && info != nil && info.IsDir():
			return fs.SkipDir
		case nested:
			return nil
		case err != nil || relErr != nil:
			return errors.Join(err, relErr)
		case dir.IsFile:
			name = filepath.Base(dir.Path)
		}
		return visit(localName, name, info)
	})
}

// plainZstd writes a zstd frame (RFC 8878) of uncompressed raw blocks, which avoids a dependency on
// a zstd library.
type plainZstd struct {
	w       io.Writer
	started bool
}

// The block and window sizes are both 128 KiB, the maximum for a raw block.
const (
	zstdBlock  = 128 << 10
	zstdWindow = (17 - 10) << 3 // encodes the base-2 logarithm of the size
)

func (z *plainZstd) Write(text []byte) (int, error) {
	written := 0
	for part := range slices.Chunk(text, zstdBlock) {
		if err := z.block(part, 0); err != nil {
			return written, err
		}
		written += len(part)
	}
	return written, nil
}

func (z *plainZstd) block(part []byte, last uint32) error {
	if !z.started {
		z.started = true
		if _, err := z.w.Write([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, zstdWindow}); err != nil {
			return err
		}
	}
	header := binary.LittleEndian.AppendUint32(nil, uint32(len(part))<<3|last) //nolint:gosec // at most zstdBlock
	if _, err := z.w.Write(header[:3]); err != nil {
		return err
	}
	_, err := z.w.Write(part)
	return err
}

// Close ends the frame with an empty last block.
func (z *plainZstd) Close() error { return z.block(nil, 1) }
