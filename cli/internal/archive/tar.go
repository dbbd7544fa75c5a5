package archive

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/backup/tarcopy"
	"github.com/skein-dev/skein/internal/backup/tartree"
)

// CheckReadable returns an error if from does not exist or is a symbolic link.
func CheckReadable(from string) error {
	info, err := os.Lstat(from)
	if err != nil {
		return clierr.Unreadable(err)
	}
	if info.Mode()&fs.ModeSymlink != 0 { // in the container, the link would dangle or point elsewhere
		to, err := os.Readlink(from)
		if err != nil {
			return clierr.Unreadable(err)
		}
		return clierr.Failed("copy the link's target instead", "%s is a symbolic link to %s, and links are not followed", from, to)
	}
	return nil
}

// Packer writes local files to a tar archive.
type Packer struct {
	Warn     func(string)
	Files    int      // number of files and links packed
	Dangling []string // symbolic links whose target is not in the archive

	out     *tar.Writer
	root    string // absolute path of the tree being packed
	entries tartree.Packer
}

// Pack writes a file or directory under its base name. If from ends in "/.", it writes only the
// directory's contents. Symbolic links are not followed.
func (p *Packer) Pack(w io.Writer, from string) error {
	root, err := filepath.Abs(from)
	if err != nil {
		return err
	}
	base := filepath.Base(root)
	if base == string(filepath.Separator) || base == "." {
		base = "root"
	}
	contentsOnly := ContentsOnly(from)
	if contentsOnly {
		base = "."
	}
	p.out = tar.NewWriter(w)
	p.entries = tartree.Packer{}
	p.root = root
	err = filepath.WalkDir(root, func(file string, e fs.DirEntry, err error) error {
		if err != nil {
			return clierr.Unreadable(err)
		}
		if contentsOnly && file == root {
			return nil
		}
		rel, err := filepath.Rel(root, file)
		if err != nil {
			return err
		}
		return p.add(file, path.Join(base, filepath.ToSlash(rel)))
	})
	return errors.Join(err, p.out.Close())
}

func (p *Packer) add(file, name string) error {
	info, err := os.Lstat(file)
	if err != nil {
		return clierr.Unreadable(err)
	}
	if mode := info.Mode(); !mode.IsRegular() && !mode.IsDir() && mode&fs.ModeSymlink == 0 {
		p.Warn(name + " is a device, a pipe or a socket")
		return nil
	}

	entry, err := p.entries.Open(file, name, info)
	if err != nil {
		return clierr.Unreadable(err)
	}
	defer entry.Close()

	h := entry.Header
	h.Format = tar.FormatPAX
	// Local owners are meaningless in the container.
	h.Uid = 0
	h.Gid = 0
	h.Uname = ""
	h.Gname = ""
	if info.IsDir() {
		h.Name += "/"
	} else {
		p.Files++
	}
	if h.Typeflag == tar.TypeSymlink && !p.containsTarget(file, filepath.FromSlash(h.Linkname)) {
		p.Dangling = append(p.Dangling, name)
	}
	if entry.Content == nil {
		return p.out.WriteHeader(h)
	}

	text, truncated, err := tarcopy.Content(h, entry.Content)
	if err != nil {
		return clierr.Unreadable(err)
	}
	if truncated {
		p.Warn("everything after the first MiB of " + name)
	}
	if err := p.out.WriteHeader(h); err != nil {
		return err
	}
	n, err := io.CopyN(p.out, text, h.Size)
	if errors.Is(err, io.EOF) {
		return clierr.Failed("", "%s was truncated while it was being copied (at byte %d)", file, n)
	}
	return err
}

// containsTarget reports whether the target of a symbolic link is also packed.
func (p *Packer) containsTarget(file, link string) bool {
	if filepath.IsAbs(link) {
		return false
	}
	to := filepath.Join(filepath.Dir(file), link)
	rel, err := filepath.Rel(p.root, to)
	if err != nil || !filepath.IsLocal(rel) {
		return false
	}
	_, err = os.Lstat(to)
	return err == nil
}

// Unpack extracts a tar archive of the container's path from into the destination to. The archive is
// untrusted, so Unpack never writes outside the destination. It returns the number of files and
// links created, and the names of dangling links. If from is relative, because the tree's location
// in the container is unknown, all absolute links are skipped.
func Unpack(r io.Reader, from, to string, warn func(string)) (files int, dangling []string, err error) {
	dir := filepath.Dir(to)
	first := filepath.Base(to)
	if info, err := os.Stat(to); err == nil && info.IsDir() {
		dir = to
		first = ""
		if ContentsOnly(from) {
			first = "."
		}
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return 0, nil, clierr.Unreadable(err)
	}
	defer func() { _ = root.Close() }() // no writes are pending
	u := &unpacker{root: root, source: path.Clean(from), first: first, warn: warn, in: tar.NewReader(r), created: map[string]bool{}}
	for range tarcopy.MaxEntries {
		h, err := u.in.Next()
		if errors.Is(err, io.EOF) {
			return len(u.created) + len(u.links), u.danglingLinks(), u.dirs.Finish(root, root.Chmod)
		}
		if err != nil {
			return 0, nil, err
		}
		if err := u.entry(h); err != nil {
			return 0, nil, err
		}
	}
	return 0, nil, clierr.Failed("copy it in smaller parts", "the container sent more than %d files", tarcopy.MaxEntries)
}

// An unpacker creates files under one directory. os.Root prevents writes outside that directory.
type unpacker struct {
	root    *os.Root
	source  string // path of the copied tree; see Unpack
	first   string // replaces the first element of each name, unless empty
	warn    func(string)
	in      *tar.Reader
	dirs    tarcopy.Dirs
	created map[string]bool // regular files created so far
	links   []string
}

// destination returns the local path for an entry, or an error if its name is unsafe.
func (u *unpacker) destination(name string) (string, error) {
	clean := path.Clean(name)
	if len(name) > tarcopy.MaxName || path.IsAbs(name) || !filepath.IsLocal(filepath.FromSlash(clean)) || strings.Count(clean, "/") > tarcopy.MaxDepth {
		return "", clierr.Failed("", "the container sent a file with the unsafe name %.80q, which was not created", name)
	}
	return filepath.FromSlash(tarcopy.Rename(clean, u.first)), nil
}

func (u *unpacker) entry(h *tar.Header) error {
	name, err := u.destination(h.Name)
	if err != nil {
		return err
	}
	switch h.Typeflag {
	case tar.TypeDir:
		return u.dirs.Create(u.root, name, h)
	case tar.TypeReg:
		if first, err := u.destination(h.PAXRecords[tarcopy.RecordLink]); err == nil && u.created[first] {
			if err := u.clear(name); err != nil {
				return err
			}
			if u.root.Link(first, name) == nil { // fall back to a copy if hard links are unsupported
				return nil
			}
		}
		u.created[name] = true
		return u.file(h, name)
	case tar.TypeSymlink:
		if !strings.Contains(path.Clean(h.Name), "/") { // copied without its target, the link would dangle or point elsewhere
			return clierr.Failed("copy the link's target instead", "%s is a symbolic link to %s, and links are not followed", h.Name, h.Linkname)
		}
		target, ok := u.linkTarget(name, h)
		if !ok {
			u.warn(fmt.Sprintf("%s is a link that points outside the directory: %s", h.Name, h.Linkname))
			return nil
		}
		if err := u.clear(name); err != nil {
			return err
		}
		u.links = append(u.links, name)
		return u.root.Symlink(target, name)
	}
	u.warn(h.Name + " is not a file, directory or link")
	return nil
}

// danglingLinks returns the created links whose target does not exist.
func (u *unpacker) danglingLinks() []string {
	var out []string
	for _, name := range u.links {
		if _, err := u.root.Stat(name); err != nil {
			out = append(out, filepath.ToSlash(name))
		}
	}
	return out
}

// linkTarget returns the target for the local copy of the symbolic link h, whose local path is name.
// A target that reaches the copied tree from outside, as an absolute path does, is made relative,
// because the copy has another location. ok is false if the link could point outside the tree.
// os.Root keeps this program from following such a link, but another program could later write
// through it.
//
// The check is lexical, and another symbolic link can change the meaning of "..". A link is
// therefore also rejected if one of its parent directories is a link, or if its target has ".."
// after a named path element.
func (u *unpacker) linkTarget(name string, h *tar.Header) (target string, ok bool) {
	target = filepath.ToSlash(h.Linkname)
	descended := false
	for element := range strings.SplitSeq(target, "/") {
		if element == ".." && descended {
			return "", false
		}
		descended = descended || element != ".." && element != "." && element != ""
	}
	for dir := filepath.Dir(name); dir != "."; dir = filepath.Dir(dir) {
		if info, err := u.root.Lstat(dir); err == nil && !info.IsDir() {
			return "", false
		}
	}
	_, inTree, _ := strings.Cut(path.Clean(h.Name), "/")
	dir := path.Dir(inTree)
	if !path.IsAbs(target) {
		if filepath.IsLocal(filepath.FromSlash(path.Join(dir, target))) {
			return filepath.FromSlash(target), true
		}
		target = path.Join(u.source, dir, target)
	}
	to, err := filepath.Rel(filepath.FromSlash(u.source), filepath.FromSlash(target))
	if err != nil || !filepath.IsLocal(to) {
		return "", false
	}
	target, err = filepath.Rel(filepath.FromSlash(dir), to)
	return target, err == nil
}

func (u *unpacker) clear(name string) error {
	if err := u.root.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (u *unpacker) file(h *tar.Header, name string) error {
	if info, err := u.root.Lstat(name); err == nil && !info.Mode().IsRegular() && !info.IsDir() {
		if err := u.clear(name); err != nil { // writing would follow a link or block on a pipe
			return err
		}
	}
	f, err := u.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := tarcopy.WriteFile(f, h, u.in); err != nil {
		_ = u.root.Remove(name) // it must not pass for the whole file; err has the cause
		return err
	}
	return tarcopy.SetModTime(u.root, name, h.ModTime)
}

// RestoreHardLinks rewrites a container's tar archive so that hard links use standard link entries.
func RestoreHardLinks(w io.Writer, r io.Reader) error {
	in := tar.NewReader(r)
	out := tar.NewWriter(w)
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return out.Close()
		}
		if err != nil {
			return err
		}
		if first := h.PAXRecords[tarcopy.RecordLink]; first != "" {
			h.Typeflag = tar.TypeLink
			h.Linkname = first
			h.Size = 0
			delete(h.PAXRecords, tarcopy.RecordLink)
		}
		if err := out.WriteHeader(h); err != nil {
			return err
		}
		if h.Typeflag == tar.TypeReg {
			if _, err := io.Copy(out, in); err != nil { //nolint:gosec // G110: the archive is streamed, and is not compressed
				return err
			}
		}
	}
}

// ContentsOnly reports whether path selects a directory's contents without the directory itself, as
// in "docker cp".
func ContentsOnly(path string) bool { return strings.HasSuffix(filepath.ToSlash(path), "/.") }
