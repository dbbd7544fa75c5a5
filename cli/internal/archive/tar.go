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
	"github.com/skein-dev/skein/internal/tarcopy"
)

// CheckReadable says whether there is something to copy.
func CheckReadable(from string) error {
	info, err := os.Lstat(from)
	if err != nil {
		return clierr.Unreadable(err)
	}
	if info.Mode()&fs.ModeSymlink != 0 { // there it would lead nowhere, or elsewhere
		to, err := os.Readlink(from)
		if err != nil {
			return clierr.Unreadable(err)
		}
		return clierr.Failed("copy what it leads to", "%s is a link to %s, and links are not followed", from, to)
	}
	return nil
}

// A Packer writes a tar of what is here.
type Packer struct {
	Out    *tar.Writer
	Warn   func(string)
	Whole  string           // what is packed
	Linked map[Inode]string // files with several names, by the first that was packed
	Files  int              // and links that were packed
	Loose  []string         // links to what is not packed with them
}

type Inode struct{ dev, number uint64 }

// Pack writes a file or folder, whose name in the tar is its last element, or what is in a folder
// whose path ends in "/.". Links stay links.
func (p *Packer) Pack(w io.Writer, from string) error {
	whole, err := filepath.Abs(from)
	if err != nil {
		return err
	}
	base := filepath.Base(whole)
	if base == string(filepath.Separator) || base == "." {
		base = "root"
	}
	within := MeansContents(from)
	if within {
		base = "."
	}
	p.Out, p.Linked, p.Whole = tar.NewWriter(w), map[Inode]string{}, whole
	err = filepath.WalkDir(whole, func(at string, e fs.DirEntry, err error) error {
		if err != nil {
			return clierr.Unreadable(err)
		}
		if within && at == whole {
			return nil
		}
		below, err := filepath.Rel(whole, at)
		if err != nil {
			return err
		}
		return p.Add(at, path.Join(base, filepath.ToSlash(below)))
	})
	return errors.Join(err, p.Out.Close())
}

func (p *Packer) Add(at, name string) error {
	info, err := os.Lstat(at)
	if err != nil {
		return clierr.Unreadable(err)
	}
	link := ""
	switch mode := info.Mode(); {
	case mode&fs.ModeSymlink != 0:
		if link, err = os.Readlink(at); err != nil {
			return clierr.Unreadable(err)
		}
		if !p.has(at, link) {
			p.Loose = append(p.Loose, name)
		}
		link = filepath.ToSlash(link)
	case !mode.IsRegular() && !mode.IsDir():
		p.Warn(name + " is a device, a pipe or a socket")
		return nil
	}
	h, err := tar.FileInfoHeader(info, link)
	if err != nil {
		return err
	}
	h.Name, h.Format = name, tar.FormatPAX
	h.Uid, h.Gid, h.Uname, h.Gname = 0, 0, "", "" // whose they are here means nothing there
	if info.IsDir() {
		h.Name += "/"
	} else {
		p.Files++
	}
	if is, several := inodeOf(info); several && info.Mode().IsRegular() {
		if first, seen := p.Linked[is]; seen {
			h.Typeflag, h.Linkname, h.Size = tar.TypeLink, first, 0
			return p.Out.WriteHeader(h)
		}
		p.Linked[is] = name
	}
	if !info.Mode().IsRegular() {
		return p.Out.WriteHeader(h)
	}
	f, err := os.Open(at)
	if err != nil {
		return clierr.Unreadable(err)
	}
	defer f.Close()
	text, truncated, err := tarcopy.Content(h, f)
	if err != nil {
		return clierr.Unreadable(err)
	}
	if truncated {
		p.Warn(name + " beyond its first MiB")
	}
	if err := p.Out.WriteHeader(h); err != nil {
		return err
	}
	n, err := io.CopyN(p.Out, text, h.Size)
	if errors.Is(err, io.EOF) {
		return clierr.Failed("", "%s shrank while it was copied, at byte %d", at, n)
	}
	return err
}

// has tells whether what a link leads to is packed, too.
func (p *Packer) has(at, link string) bool {
	if filepath.IsAbs(link) {
		return false
	}
	to := filepath.Join(filepath.Dir(at), link)
	below, err := filepath.Rel(p.Whole, to)
	if err != nil || !filepath.IsLocal(below) {
		return false
	}
	_, err = os.Lstat(to)
	return err == nil
}

// Unpack puts what a container has sent where the person wants it, and nothing
// anywhere else: the tar is the container's, and so may be a trap. It returns how many
// files and links it has made, and which of these lead to nothing.
func Unpack(r io.Reader, to string, contents bool, warn func(string)) (files int, loose []string, err error) {
	dir, first := filepath.Dir(to), filepath.Base(to)
	if info, err := os.Stat(to); err == nil && info.IsDir() {
		if dir, first = to, ""; contents {
			first = "."
		}
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return 0, nil, clierr.Unreadable(err)
	}
	defer func() { _ = root.Close() }() // nothing is left to write
	u := &unpacker{root: root, first: first, warn: warn, in: tar.NewReader(r), made: map[string]bool{}}
	for range tarcopy.MaxEntries {
		h, err := u.in.Next()
		if errors.Is(err, io.EOF) {
			return len(u.made) + len(u.links), u.loose(), u.dirs.Finish(root, root.Chmod)
		}
		if err != nil {
			return 0, nil, err
		}
		if err := u.entry(h); err != nil {
			return 0, nil, err
		}
	}
	return 0, nil, clierr.Failed("copy parts of it", "the container sends more than %d files", tarcopy.MaxEntries)
}

// An unpacker makes files below one folder, which os.Root sees to.
type unpacker struct {
	root  *os.Root
	first string // stands in the place of the first element of each name; empty: leave it
	warn  func(string)
	in    *tar.Reader
	dirs  tarcopy.Dirs
	made  map[string]bool // files
	links []string
}

// place is where an entry goes, or an error where its name is no name.
func (u *unpacker) place(name string) (string, error) {
	clean := path.Clean(name)
	if len(name) > tarcopy.MaxName || path.IsAbs(name) || !filepath.IsLocal(filepath.FromSlash(clean)) || strings.Count(clean, "/") > tarcopy.MaxDepth {
		return "", clierr.Failed("", "the container sent a file of the name %.80q, which was not made", name)
	}
	return filepath.FromSlash(tarcopy.Rename(clean, u.first)), nil
}

func (u *unpacker) entry(h *tar.Header) error {
	name, err := u.place(h.Name)
	if err != nil {
		return err
	}
	switch h.Typeflag {
	case tar.TypeDir:
		return u.dirs.Create(u.root, name, h)
	case tar.TypeReg:
		if first, err := u.place(h.PAXRecords[tarcopy.RecordLink]); err == nil && u.made[first] {
			if err := u.clear(name); err != nil {
				return err
			}
			if u.root.Link(first, name) == nil { // where there are no links it is a file of its own
				return nil
			}
		}
		u.made[name] = true
		return u.file(h, name)
	case tar.TypeSymlink:
		if !strings.Contains(path.Clean(h.Name), "/") { // all that was asked for: here it would lead nowhere, or elsewhere
			return clierr.Failed("copy what it leads to", "%s is a link to %s, and links are not followed", h.Name, h.Linkname)
		}
		if u.escapes(name, h.Linkname) {
			u.warn(fmt.Sprintf("%s is a link that leads out of the folder: %s", h.Name, h.Linkname))
			return nil
		}
		if err := u.clear(name); err != nil {
			return err
		}
		u.links = append(u.links, name)
		return u.root.Symlink(filepath.FromSlash(h.Linkname), name)
	}
	u.warn(h.Name + " is neither file, folder nor link")
	return nil
}

// loose are the links that lead to nothing.
func (u *unpacker) loose() []string {
	var out []string
	for _, name := range u.links {
		if _, err := u.root.Stat(name); err != nil {
			out = append(out, filepath.ToSlash(name))
		}
	}
	return out
}

// escapes reports whether a symbolic link could point outside the copied tree. os.Root keeps this
// program from following such a link, but a later one could write through it.
//
// The check is lexical, so it also rejects the two ways in which another link could change the
// meaning of "..": as a parent directory of the link, and before ".." in its target.
func (u *unpacker) escapes(name, target string) bool {
	to := path.Join(path.Dir(filepath.ToSlash(name)), target)
	if path.IsAbs(target) || !filepath.IsLocal(filepath.FromSlash(to)) {
		return true
	}
	if u.first != "" && u.first != "." && to != u.first && !strings.HasPrefix(to, u.first+"/") {
		return true
	}
	descended := false
	for element := range strings.SplitSeq(filepath.ToSlash(target), "/") {
		if element == ".." && descended {
			return true
		}
		descended = descended || element != ".." && element != "." && element != ""
	}
	for dir := filepath.Dir(name); dir != "."; dir = filepath.Dir(dir) {
		if info, err := u.root.Lstat(dir); err == nil && !info.IsDir() {
			return true
		}
	}
	return false
}

func (u *unpacker) clear(name string) error {
	if err := u.root.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (u *unpacker) file(h *tar.Header, name string) error {
	if info, err := u.root.Lstat(name); err == nil && !info.Mode().IsRegular() && !info.IsDir() {
		if err := u.clear(name); err != nil { // written to, a link would lead elsewhere, and a pipe wait
			return err
		}
	}
	f, err := u.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := tarcopy.WriteFile(f, h, u.in); err != nil {
		return err
	}
	return tarcopy.SetModTime(u.root, name, h.ModTime)
}

// RestoreHardLinks writes a tar of a container anew, in which files with several names are
// links as every tar knows them.
func RestoreHardLinks(w io.Writer, r io.Reader) error {
	in, out := tar.NewReader(r), tar.NewWriter(w)
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return out.Close()
		}
		if err != nil {
			return err
		}
		if first := h.PAXRecords[tarcopy.RecordLink]; first != "" {
			h.Typeflag, h.Linkname, h.Size = tar.TypeLink, first, 0
			delete(h.PAXRecords, tarcopy.RecordLink)
		}
		if err := out.WriteHeader(h); err != nil {
			return err
		}
		if h.Typeflag == tar.TypeReg {
			if _, err := io.Copy(out, in); err != nil {
				return err
			}
		}
	}
}

// MeansContents tells whether a path means what is in a folder, without the folder, as for "docker cp".
func MeansContents(path string) bool { return strings.HasSuffix(filepath.ToSlash(path), "/.") }
