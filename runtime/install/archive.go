package install

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// stageArchive unpacks an archive, and saves the files that it would replace.
func (in *Installer) stageArchive(ctx context.Context, path string, j *job) (err error) {
	dir := in.staged()
	if j.Files, err = unpack(path, dir.join("next")); err != nil {
		return fmt.Errorf("unpack the archive: %w", err)
	}
	if !slices.Contains(j.Files, "bin/skeind") {
		return errors.New("the archive does not contain skeind")
	}
	if j.To, err = in.check(ctx, dir.join("next/bin/skeind")); err != nil {
		return err
	}
	for _, name := range j.Files {
		if err := place(filepath.Join(prefixOf(j.Program), name), dir.join("previous/"+name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("save the installed files: %w", err)
		}
	}
	return nil
}

// unpack extracts the regular files of an archive without their top directory, and returns their
// names.
func unpack(path, dir string) (names []string, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	plain, err := gzip.NewReader(f)
	if err != nil {
		return nil, err
	}
	for files := tar.NewReader(plain); ; {
		header, err := files.Next()
		if errors.Is(err, io.EOF) {
			return names, nil
		}
		if err != nil {
			return nil, err
		}
		if header.Typeflag != tar.TypeReg {
			continue
		}
		_, name, _ := strings.Cut(header.Name, "/")
		if !filepath.IsLocal(name) {
			return nil, fmt.Errorf("invalid file name %q", header.Name)
		}
		target := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
			return nil, err
		}
		if err := writeFile(target, header.FileInfo().Mode()&0o755, files); err != nil {
			return nil, err
		}
		names = append(names, filepath.Clean(name))
	}
}

// switchFiles makes the installed files of an archive equal to those in tree.
func switchFiles(j *job, tree string) error {
	dirs := map[string]bool{}
	for _, name := range j.Files {
		source, target := filepath.Join(tree, name), filepath.Join(prefixOf(j.Program), name)
		_, err := os.Stat(source)
		if errors.Is(err, fs.ErrNotExist) {
			if err = os.Remove(target); errors.Is(err, fs.ErrNotExist) {
				continue
			}
		} else if err == nil {
			err = place(source, target)
		}
		if err != nil {
			return err
		}
		dirs[filepath.Dir(target)] = true
	}
	for dir := range dirs {
		if err := atomicfile.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}
