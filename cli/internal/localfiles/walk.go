package localfiles

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/project/fileindex"
)

// localPath returns the path of dir with symbolic links resolved.
func localPath(dir compose.LocalCopy) string {
	if resolved, err := filepath.EvalSymlinks(dir.Path); err == nil {
		return resolved
	}
	return dir.Path
}

// Walk calls visit for each file and directory that belongs in dir's claim, with its local path
// and its name in the volume. A missing directory is treated as empty.
func Walk(dir compose.LocalCopy, visit func(localName, name string, info fs.FileInfo) error) error {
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

// checksum returns a checksum that changes when files are added, deleted or modified. For a
// directory larger than fileindex.MaxContent, it covers only the names and sizes of the files.
func checksum(local compose.LocalCopy) (sum string, sizesOnly bool, _ error) {
	dir := localPath(local)
	var size int64
	if err := eachFile(dir, func(_, _ string, info fs.FileInfo) error { size += info.Size(); return nil }); err != nil {
		return "", false, err
	}
	sizesOnly = size > fileindex.MaxContent

	hash := sha256.New()
	err := eachFile(dir, func(localName, rel string, info fs.FileInfo) error {
		fmt.Fprintf(hash, "%q %d\n", rel, info.Size())
		if sizesOnly {
			return nil
		}
		file, err := os.Open(localName)
		if err != nil {
			return err
		}
		defer file.Close()
		_, err = io.Copy(hash, file)
		return err
	})
	return hex.EncodeToString(hash.Sum(nil)[:12]), sizesOnly, err
}

// eachFile calls f for each regular file under dir, in lexical order.
func eachFile(dir string, f func(localName, rel string, info fs.FileInfo) error) error {
	return filepath.WalkDir(dir, func(localName string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(dir, localName)
		if err != nil {
			return err
		}
		return f(localName, filepath.ToSlash(rel), info)
	})
}

// DisplayPath returns a path relative to the current directory, if it is inside it.
func DisplayPath(name string) string {
	if cwd, err := os.Getwd(); err == nil {
		if rel, err := filepath.Rel(cwd, name); err == nil && filepath.IsLocal(rel) {
			return "." + string(filepath.Separator) + rel
		}
	}
	return name
}

// FilesText returns a number of files, for messages.
func FilesText(n int) string {
	if n == 1 {
		return "1 file"
	}
	return fmt.Sprintf("%d files", n)
}
