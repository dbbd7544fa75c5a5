package cli

import (
	"archive/tar"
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

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// copyFolders begins volumes with the folders beside a Compose file. One that is there already
// stays as it is: the application may have changed it.
func (s *session) copyFolders(c *cli.Context, cluster *cluster, m *manifest, request *skeinv1.ApplyRequest) error {
	project := m.project
	if len(project.Folders) == 0 {
		return nil
	}
	have, err := cluster.ListVolumes(c.Context, &skeinv1.ListVolumesRequest{Namespace: cluster.namespace})
	if err != nil {
		return err
	}
	there, node := begunVolumes(have.GetVolumes())
	begun := false
	for _, folder := range project.Folders {
		if there[folder.Claim] {
			if err := s.tellChanged(c, cluster, folder); err != nil {
				return err
			}
			continue
		}
		if !begun { // the namespace comes first
			begun = true
			first := joined(project, m.documents[:1])
			answer, err := cluster.Apply(c.Context, first.request(request))
			if err != nil {
				return first.locate(err)
			}
			first.told = m.told
			s.warnOnce(first, answer.GetWarnings())
		}
		if folder.Node != "" {
			node = folder.Node
		}
		out, files, err := s.copyFolder(c, cluster, folder, node)
		if err != nil {
			f := *explain(err)
			f.message = folder.At + ": copy " + folder.Path + ": " + f.message
			return &f
		}
		node = out.GetNode()
		if err := s.tellChanged(c, cluster, folder); err != nil { // it notes what was copied
			return err
		}
		fmt.Fprintf(s.stdout, "persistentvolumeclaim/%s has the files of %s: %s, %s, on %s\n",
			clean(folder.Claim), clean(folder.Path), filesText(files), bytesize.BinaryWithUnit(out.GetFilled().GetBytes()), clean(out.GetNode()))
	}
	return nil
}

// begunVolumes tells which claims have data, or get it back, and on which node the volumes are:
// services that share a Pod need theirs on one.
func begunVolumes(volumes []*skeinv1.VolumeInfo) (there map[string]bool, node string) {
	there = map[string]bool{}
	for _, v := range volumes {
		if v.GetPhase() == phaseLost || v.GetRemoving() {
			continue // it has no data yet, or will have none
		}
		there[v.GetClaim()] = there[v.GetClaim()] || !v.GetDiscarded() // that of a deleted claim comes back
		if node == "" && v.GetKeptUntil() == 0 {
			node = v.GetNode()
		}
	}
	return there, node
}

func filesText(n int) string {
	if n == 1 {
		return "1 file"
	}
	return fmt.Sprintf("%d files", n)
}

// copyFolder also counts the files of the folder: the server counts the folders, too.
func (s *session) copyFolder(c *cli.Context, cluster *cluster, folder compose.Folder, node string) (out *skeinv1.RestoreVolumeResponse, files int, err error) {
	stream, err := cluster.RestoreVolume(c.Context)
	if err != nil {
		return nil, 0, err
	}
	reader, writer := io.Pipe()
	packed := make(chan int, 1)
	go func() {
		files, err := packFolder(writer, folder, cluster.namespace, s.now())
		packed <- files
		_ = writer.CloseWithError(err) // it is told to the reader
	}()
	defer func() { _ = reader.Close() }() // ends the writer, if the server has had enough
	start := &skeinv1.RestoreVolumeStart{Namespace: cluster.namespace, Claim: folder.Claim, Node: node, Archives: 1}
	if err := sendArchives(stream.Send, start, []io.Reader{reader}); err != nil {
		return nil, 0, err
	}
	if out, err = stream.CloseAndReceive(); err != nil {
		return nil, 0, err
	}
	_ = reader.Close()
	return out, <-packed, nil
}

// packFolder writes a folder as a backup of a volume, whose format docs/backups.md describes, and
// counts the files in it.
func packFolder(to io.Writer, folder compose.Folder, namespace string, now time.Time) (files int, err error) {
	packed := &plainZstd{to: to}
	out := tar.NewWriter(packed)
	small := func(name string, text []byte) error {
		if err := out.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o600, Size: int64(len(text)), ModTime: now, Format: tar.FormatPAX}); err != nil {
			return err
		}
		_, err := out.Write(text)
		return err
	}
	about, err := json.Marshal(map[string]any{"format": 1, "id": folder.Claim, "claim": namespace + "/" + folder.Claim, "moment": now.UTC(), "size": claimOfRun})
	if err != nil {
		return 0, err
	}
	if err := small("volume.json", about); err != nil {
		return 0, err
	}
	var sums []string
	err = filepath.WalkDir(folder.Path, func(at string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		below, err := filepath.Rel(folder.Path, at)
		if err != nil {
			return err
		}
		sum, err := packFile(out, at, path.Join("data", filepath.ToSlash(below)))
		if sum != "" {
			sums = append(sums, sum)
		}
		if entry.Type().IsRegular() || entry.Type() == fs.ModeSymlink {
			files++
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	slices.SortFunc(sums, func(a, b string) int { return strings.Compare(a[sha256.Size*2:], b[sha256.Size*2:]) })
	if err := small("SHA256SUMS", []byte(strings.Join(sums, ""))); err != nil {
		return 0, err
	}
	return files, errors.Join(out.Close(), packed.Close())
}

// packFile writes one file, and returns its line among the sums. Owners stay: a program that runs
// as somebody has written there as somebody.
func packFile(out *tar.Writer, at, name string) (sum string, err error) {
	info, err := os.Lstat(at)
	if err != nil {
		return "", err
	}
	link := ""
	switch mode := info.Mode(); {
	case mode&fs.ModeSymlink != 0:
		if link, err = os.Readlink(at); err != nil {
			return "", err
		}
	case !mode.IsRegular() && !mode.IsDir():
		return "", nil // a socket or pipe is made by its program
	}
	header, err := tar.FileInfoHeader(info, filepath.ToSlash(link))
	if err != nil {
		return "", err
	}
	header.Name, header.Format, header.Uname, header.Gname = name, tar.FormatPAX, "", ""
	if info.IsDir() {
		header.Name += "/"
	}
	if err := out.WriteHeader(header); err != nil || !info.Mode().IsRegular() {
		return "", err
	}
	file, err := os.Open(at)
	if err != nil {
		return "", err
	}
	defer file.Close()
	hash := sha256.New()
	if _, err := io.CopyN(io.MultiWriter(out, hash), file, header.Size); err != nil {
		return "", fmt.Errorf("%s changed while it was read: %w", at, err)
	}
	line := hex.EncodeToString(hash.Sum(nil)) + "  " + name + "\n"
	if strings.ContainsAny(name, "\\\n\r") { // as sha256sum writes such names
		line = `\` + hex.EncodeToString(hash.Sum(nil)) + "  " + strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`).Replace(name) + "\n"
	}
	return line, nil
}

// plainZstd writes what zstd reads without compressing it, which needs no library: a frame of RFC
// 8878 with raw blocks.
type plainZstd struct {
	to      io.Writer
	started bool
}

// A raw block has at most 128 KiB, and so has the window.
const (
	zstdBlock  = 128 << 10
	zstdWindow = (17 - 10) << 3 // the logarithm of its size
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
		if _, err := z.to.Write([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, zstdWindow}); err != nil {
			return err
		}
	}
	header := binary.LittleEndian.AppendUint32(nil, uint32(len(part))<<3|last) //nolint:gosec // at most a block
	if _, err := z.to.Write(header[:3]); err != nil {
		return err
	}
	_, err := z.to.Write(part)
	return err
}

// Close ends the frame by an empty block.
func (z *plainZstd) Close() error { return z.block(nil, 1) }
