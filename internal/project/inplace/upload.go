package inplace

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
)

// An Upload is a small read-only path that a conversion has left where it is. The Pods mount a Secret with
// its files instead, which each apply updates.
//
// The Secret has a tar archive, so that the Pod templates do not depend on the names and modes of the files.
type Upload struct {
	Path   string `json:"path"`
	Secret string `json:"secret"`
	File   bool   `json:"file,omitempty"` // the archive has a single file, under the base name of Path
}

// UploadKey is the key of the archive in the Secret of an Upload.
const UploadKey = "files.tar"

// maxUpload is the capacity of a Secret, minus an allowance for the key.
const maxUpload = 1<<20 - 16<<10

// ErrNoUpload means that the files of a path do not fit in a Secret.
var ErrNoUpload = errors.New("it has more than 1 MiB, or more than regular files and directories")

// UploadOf returns the Upload of exactly that path.
func (s *Status) UploadOf(path string) (Upload, bool) {
	i := slices.IndexFunc(s.Uploads, func(u Upload) bool { return u.Path == path })
	if i < 0 {
		return Upload{}, false
	}
	return s.Uploads[i], true
}

// IsOnNode reports whether the Pods that mount a path need the placement's node for it.
func (s *Status) IsOnNode(path string) bool {
	_, converted := s.VolumeOf(path)
	_, uploaded := s.UploadOf(path)
	return !converted && !uploaded
}

// SubPath returns the location of the path in the archive. It is empty for a directory.
func (u Upload) SubPath() string {
	if u.File {
		return path.Base(u.Path)
	}
	return ""
}

// ReadUpload returns the archive of a local file or directory, which follows no symbolic link. A single file
// gets the given name. Another checkout of the same files has the same archive.
func ReadUpload(local, name string) (archive []byte, isFile bool, err error) {
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	err = filepath.Walk(local, func(at string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(local, at)
		switch {
		case err != nil, at == local && info.IsDir():
			return err
		case at == local:
			isFile = true
			rel = name
		}

		isSupported := info.IsDir() || info.Mode().IsRegular() && info.Size() <= maxUpload
		if !isSupported || buf.Len() > maxUpload {
			return ErrNoUpload
		}
		return addEntry(w, at, filepath.ToSlash(rel), info)
	})
	if err != nil {
		return nil, false, err
	}

	if err := w.Close(); err != nil {
		return nil, false, err
	}
	if buf.Len() > maxUpload {
		return nil, false, ErrNoUpload
	}
	return buf.Bytes(), isFile, nil
}

// addEntry keeps the mode and the owner only of a file that is not world-readable, as in other projects.
func addEntry(w *tar.Writer, local, name string, info fs.FileInfo) error {
	if info.IsDir() {
		return w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: name + "/", Mode: 0o755})
	}
	data, err := os.ReadFile(local)
	if err != nil {
		return err
	}

	header := &tar.Header{Typeflag: tar.TypeReg, Name: name, Size: int64(len(data)), Mode: 0o644}
	switch mode := info.Mode().Perm(); {
	case mode&0o004 == 0:
		exact, err := tar.FileInfoHeader(info, "")
		if err != nil {
			return err
		}
		header.Mode = int64(mode)
		header.Uid = exact.Uid
		header.Gid = exact.Gid
	case mode&0o111 != 0:
		header.Mode = 0o755
	}

	if err := w.WriteHeader(header); err != nil {
		return err
	}
	_, err = w.Write(data)
	return err
}

// An UploadedFile is a file or a directory in the archive of an Upload.
type UploadedFile struct {
	Path     string
	Mode     fs.FileMode
	UID, GID uint32
	Data     []byte
}

// ParseUpload returns the files of an archive, which the namespace's users can write.
func ParseUpload(archive []byte) (files []UploadedFile, _ error) {
	r := tar.NewReader(bytes.NewReader(archive))
	room := int64(len(archive)) // a sparse file could exceed it
	for {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files, nil
		}
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", UploadKey, err)
		}

		room -= header.Size
		f := UploadedFile{Path: path.Clean(header.Name), Mode: fs.FileMode(header.Mode).Perm(), UID: uint32(header.Uid), GID: uint32(header.Gid)}
		switch {
		case room < 0 || !fs.ValidPath(f.Path) || f.Path == ".":
			return nil, fmt.Errorf("%s has the invalid entry %q", UploadKey, header.Name)
		case header.Typeflag == tar.TypeDir:
			f.Mode |= fs.ModeDir
		case header.Typeflag != tar.TypeReg:
			return nil, fmt.Errorf("%q in %s is neither a regular file nor a directory", header.Name, UploadKey)
		}

		f.Data, err = io.ReadAll(r)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", UploadKey, err)
		}
		files = append(files, f)
	}
}
