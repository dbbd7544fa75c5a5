package tartree

import (
	"archive/tar"
	"io/fs"
	"os"
	"path/filepath"
)

// A Packer turns local files into entries. It follows no symlink, but it opens files by their
// paths, so it is not for a tree that a container can change. The zero value is ready to use.
type Packer struct {
	// CopyLinks makes each name of a file with hard links a regular file.
	CopyLinks bool

	first map[inode]string // the first name of each file with hard links
}

type inode struct{ device, number uint64 }

// An Entry is a file that is ready to be written to an archive.
type Entry struct {
	*tar.Header
	Content *os.File // of a regular file, and otherwise nil
}

// Close closes the content, if there is any.
func (e Entry) Close() {
	if e.Content != nil {
		_ = e.Content.Close() // nothing was written
	}
}

// Open returns an entry with the given name for a file, without extended attributes. info is the
// result of Lstat, and must not describe a socket. A further name of a regular file becomes a hard
// link to its first name. The caller must close the entry.
func (p *Packer) Open(file, name string, info fs.FileInfo) (Entry, error) {
	h, err := tar.FileInfoHeader(info, "")
	if err != nil {
		return Entry{}, err
	}
	h.Name = name

	e := Entry{Header: h}
	switch h.Typeflag {
	case tar.TypeSymlink:
		h.Linkname, err = os.Readlink(file)
		h.Linkname = filepath.ToSlash(h.Linkname)
	case tar.TypeReg:
		if first, ok := p.earlierName(name, info); ok {
			h.Typeflag = tar.TypeLink
			h.Linkname = first
			h.Size = 0
		} else {
			e.Content, err = os.Open(file)
		}
	}
	return e, err
}

// earlierName returns the name under which a file was opened before, or records name.
func (p *Packer) earlierName(name string, info fs.FileInfo) (first string, ok bool) {
	id, linked := inodeOf(info)
	if !linked || p.CopyLinks {
		return "", false
	}
	if first, ok := p.first[id]; ok {
		return first, true
	}

	if p.first == nil {
		p.first = map[inode]string{}
	}
	p.first[id] = name
	return "", false
}
