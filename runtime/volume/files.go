package volume

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/skein-dev/skein/internal/atomicfile"
)

// A File is one small file of a volume.
type File struct {
	Path string // relative, without "..", below the volume
	Data []byte
	Mode fs.FileMode
}

// The names by which a volume of files changes as a whole, as Kubernetes does it:
// each file is a link through dataLink, which points at the folder that holds
// this version of all of them and is replaced in one step.
const (
	dataLink = "..data"
	nextLink = "..data_next"
)

// CurrentFiles is the subPath of a file volume that has its current files without links. An update
// of the volume deletes that directory.
const CurrentFiles = dataLink

// Files returns the folder of a volume that holds these files and no others, in
// memory. One that is mounted already changes all at once for who reads it.
func (s *Store) Files(pod, name string, files []File, owner Owner) (string, error) {
	if err := plainName(pod, name); err != nil {
		return "", err
	}
	dir := s.run(pod, filesDir, name)
	made, err := makeDir(dir)
	if err != nil {
		return "", err
	}
	if made {
		if err := os.Chmod(dir, 0o755); err != nil { //nolint:gosec // the modes are those of the files
			return "", err
		}
	}
	version := versionOf(files, owner)
	if have, err := os.Readlink(filepath.Join(dir, dataLink)); err == nil && have == version {
		return dir, tidyFiles(dir, version, files)
	}
	at := filepath.Join(dir, version)
	if err := os.RemoveAll(at); err != nil { // of one that was broken off
		return "", err
	}
	if err := errors.Join(writeFiles(at, files, owner), keepOwners(filepath.Join(dir, dataLink), at, files)); err != nil {
		return "", errors.Join(err, os.RemoveAll(at))
	}
	next := filepath.Join(dir, nextLink)
	if err := os.Remove(next); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if err := os.Symlink(version, next); err != nil {
		return "", err
	}
	if err := os.Rename(next, filepath.Join(dir, dataLink)); err != nil {
		return "", err
	}
	return dir, tidyFiles(dir, version, files)
}

// versionOf names a set of files, so that the same set is not written again.
func versionOf(files []File, owner Owner) string {
	h := sha256.New()
	fmt.Fprintln(h, owner.Group)
	sorted := slices.SortedFunc(slices.Values(files), func(a, b File) int { return strings.Compare(a.Path, b.Path) })
	for _, f := range sorted {
		fmt.Fprintln(h, len(f.Path), f.Path, f.Mode, len(f.Data))
		h.Write(f.Data)
	}
	return ".." + hex.EncodeToString(h.Sum(nil)[:16])
}

func writeFiles(dir string, files []File, owner Owner) error {
	if err := os.Mkdir(dir, 0o755); err != nil { //nolint:gosec // the modes are those of the files
		return err
	}
	for _, f := range files {
		if !filepath.IsLocal(f.Path) || strings.HasPrefix(f.Path, "..") {
			return fmt.Errorf("%q is no path in a volume", f.Path)
		}
		path := filepath.Join(dir, f.Path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil { //nolint:gosec // as above
			return err
		}
		if err := os.WriteFile(path, f.Data, 0o600); err != nil {
			return err
		}
		if err := os.Chmod(path, f.Mode.Perm()); err != nil {
			return err
		}
	}
	return own(dir, owner, readableBits)
}

// keepOwners gives files to whom their former version was given.
func keepOwners(former, now string, files []File) error {
	for _, f := range files {
		info, err := os.Lstat(filepath.Join(former, f.Path))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok && st.Uid != 0 {
			if err := os.Lchown(filepath.Join(now, f.Path), int(st.Uid), int(st.Gid)); err != nil {
				return err
			}
		}
	}
	return nil
}

// tidyFiles links every file at the top, and removes what is of earlier versions. Mount points stay,
// and so does the folder of a subPath that is no file, until it is one.
func tidyFiles(dir, version string, files []File) error {
	want := map[string]bool{dataLink: true, version: true}
	for _, f := range files {
		top, _, _ := strings.Cut(filepath.ToSlash(f.Path), "/")
		want[top] = true
		link := filepath.Join(dir, top)
		if info, err := os.Lstat(link); err == nil && info.IsDir() && info.Mode().Perm() != mountPointMode {
			if err := os.RemoveAll(link); err != nil {
				return err
			}
		}
		if err := os.Symlink(filepath.Join(dataLink, top), link); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	list, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range list {
		if !want[e.Name()] && (e.Type() == fs.ModeSymlink || strings.HasPrefix(e.Name(), "..")) {
			if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

// Keep keeps a few bytes in memory beside the volumes, for root alone; nil drops
// them. They outlive the agent, and no boot.
func (s *Store) Keep(name string, body []byte) error {
	path := filepath.Join(s.cfg.RunDir, keptDir, hex.EncodeToString([]byte(name)))
	if len(filepath.Base(path)) > 255 {
		sum := sha256.Sum256([]byte(name))
		path = filepath.Join(s.cfg.RunDir, keptDir, hex.EncodeToString(sum[:]))
	}
	if body == nil {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	if have, err := os.ReadFile(path); err == nil && bytes.Equal(have, body) {
		return nil
	}
	return atomicfile.WriteUnsynced(path, body)
}

// Kept returns all that is kept.
func (s *Store) Kept() ([][]byte, error) {
	dir := filepath.Join(s.cfg.RunDir, keptDir)
	list, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var out [][]byte
	for _, e := range list {
		if strings.HasPrefix(e.Name(), ".") || strings.HasSuffix(e.Name(), ".next") { // not whole; the latter is of an older build
			continue
		}
		body, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return nil, err
		}
		out = append(out, body)
	}
	return out, nil
}
