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

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// File is a small file or a directory in a file volume.
type File struct {
	Path string // relative to the volume, without ".."
	Data []byte
	Mode fs.FileMode
}

// Link names for updating a file volume atomically, as Kubernetes does. Each file is a symlink
// through dataLink, and dataLink points to the directory with the current version. An update
// creates nextLink and renames it to dataLink.
const (
	dataLink = "..data"
	nextLink = "..data_next"
)

// CurrentFiles is the subPath of a file volume that contains its current files without symlinks.
// Updating the volume deletes that directory.
const CurrentFiles = dataLink

// Files creates or updates an in-memory volume with exactly the given files and returns its
// directory. Containers that have it mounted see the update atomically.
func (s *Store) Files(pod, name string, files []File, owner Owner) (string, error) {
	if err := validateNames(pod, name); err != nil {
		return "", err
	}
	dir := s.run(pod, filesDir, name)
	created, err := makeDir(dir)
	if err != nil {
		return "", err
	}
	if created {
		if err := os.Chmod(dir, 0o755); err != nil {
			return "", err
		}
	}
	version := versionOf(files, owner)
	if current, err := os.Readlink(filepath.Join(dir, dataLink)); err == nil && current == version {
		return dir, tidyFiles(dir, version, files)
	}
	versionDir := filepath.Join(dir, version)
	if err := os.RemoveAll(versionDir); err != nil { // left by an interrupted update
		return "", err
	}
	if err := errors.Join(writeFiles(versionDir, files, owner), copyOwners(filepath.Join(dir, dataLink), versionDir, files)); err != nil {
		return "", errors.Join(err, os.RemoveAll(versionDir))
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

// versionOf returns a name derived from the files, so that unchanged files are not rewritten.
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
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	for _, f := range files {
		if !filepath.IsLocal(f.Path) || strings.HasPrefix(f.Path, "..") {
			return fmt.Errorf("%q is not a valid path within a volume", f.Path)
		}
		path := filepath.Join(dir, f.Path)
		if f.Mode.IsDir() {
			if err := os.MkdirAll(path, 0o755); err != nil {
				return err
			}
			continue
		}

		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, f.Data, 0o600); err != nil {
			return err
		}
		if err := os.Chmod(path, f.Mode.Perm()); err != nil {
			return err
		}
	}
	return applyFSGroup(dir, owner, readableBits)
}

// copyOwners gives each file the owner of its previous version.
func copyOwners(oldDir, newDir string, files []File) error {
	for _, f := range files {
		info, err := os.Lstat(filepath.Join(oldDir, f.Path))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok && st.Uid != 0 {
			if err := os.Lchown(filepath.Join(newDir, f.Path), int(st.Uid), int(st.Gid)); err != nil {
				return err
			}
		}
	}
	return nil
}

// tidyFiles creates the top-level symlinks, and removes the symlinks and data of earlier versions.
// It keeps mount points. It also keeps a directory that was created for a missing subPath, until
// the volume has a file of that name.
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

// Keep stores a small value in memory next to the volumes, readable only by root. A nil body
// deletes it. Values survive an agent restart but not a reboot.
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
	if current, err := os.ReadFile(path); err == nil && bytes.Equal(current, body) {
		return nil
	}
	return atomicfile.WriteUnsynced(path, body)
}

// Kept returns all values stored with Keep.
func (s *Store) Kept() ([][]byte, error) {
	dir := filepath.Join(s.cfg.RunDir, keptDir)
	list, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var out [][]byte
	for _, e := range list {
		if strings.HasPrefix(e.Name(), ".") || strings.HasSuffix(e.Name(), ".next") { // partial writes; older builds use the .next suffix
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
