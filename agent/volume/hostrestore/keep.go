package hostrestore

import (
	"io/fs"
	"path"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/exclude"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// The names that a restore creates start with these prefixes. asidePrefix is only used inside a mount point.
const (
	workPrefix  = ".skein-restore-"
	asidePrefix = ".skein-replaced-"
)

// A keeper selects the files below a path that stay in place. Their names are relative to the path, which
// is ".".
type keeper struct {
	root    string // the path that the patterns refer to
	exclude exclude.List
	names   map[string]bool
	above   map[string]bool // the directories that contain one of names

	isMountPoint bool
	mounts       []string // those of names at which a file system is mounted
}

// newKeeper adds the present mounts to the files that an entry keeps.
func newKeeper(e *entry) (*keeper, error) {
	patterns, err := exclude.Parse(e.Exclude)
	if err != nil {
		return nil, err
	}
	k := &keeper{root: e.Name, exclude: patterns, names: map[string]bool{}, above: map[string]bool{}}
	for _, name := range e.Keep {
		k.add(string(name))
	}

	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(e.Path))
	if err != nil {
		return nil, err
	}
	for _, m := range mounts {
		if name, ok := below(m.Mountpoint, e.Path); ok {
			k.add(name)
			k.mounts = append(k.mounts, name)
		}
	}

	k.isMountPoint = inplace.Within(e.Work, e.Path)
	if k.isMountPoint {
		k.add("lost+found")
	}
	return k, nil
}

// below returns the name of a path relative to a directory above it.
func below(name, dir string) (relative string, ok bool) { return strings.CutPrefix(name, dir+"/") }

func (k *keeper) add(name string) {
	k.names[name] = true
	for name != "." && name != "/" {
		name = path.Dir(name)
		k.above[name] = true
	}
}

// keeps reports whether a file stays in place, given that its directory does not.
func (k *keeper) keeps(name string) bool {
	if name == "." {
		return false
	}
	isOwn := k.isMountPoint && (strings.HasPrefix(name, workPrefix) || strings.HasPrefix(name, asidePrefix))
	if isOwn || k.names[name] {
		return true
	}
	return len(k.exclude) > 0 && k.exclude.Matches(k.root+"/"+name)
}

// covers reports whether a file or a directory above it stays in place.
func (k *keeper) covers(name string) bool {
	for ; name != "."; name = path.Dir(name) {
		if k.keeps(name) {
			return true
		}
	}
	return false
}

// pins reports whether a directory cannot be renamed, because it is a mount point or has a file that stays.
func (k *keeper) pins(p place, name string) (bool, error) {
	if k.above[name] {
		return true, nil
	}
	if len(k.exclude) == 0 {
		return false, nil
	}

	return find(p, name, func(name string, _ fs.FileMode) verdict {
		if k.keeps(name) {
			return found
		}
		return descend
	})
}

// hasFiles reports whether a path has data that a switch would set aside. Empty directories, which a node
// creates for missing mounts, and sockets are no data.
func (k *keeper) hasFiles(p place) (bool, error) {
	fileType, err := p.fileType()
	if err != nil || fileType != unix.S_IFDIR {
		return fileType != 0, err
	}

	return find(p, ".", func(name string, mode fs.FileMode) verdict {
		switch {
		case k.keeps(name), mode == fs.ModeSocket:
			return skip
		case mode.IsDir():
			return descend
		}
		return found
	})
}

// count returns the number of entries that the archive of a directory would have.
func (k *keeper) count(p place) (entries int64, _ error) {
	_, err := find(p, ".", func(name string, mode fs.FileMode) verdict {
		if k.keeps(name) || mode == fs.ModeSocket {
			return skip
		}
		entries++
		return descend
	})
	return entries + 1, err
}

// A verdict directs find.
type verdict int

const (
	descend verdict = iota // if the file is a directory
	skip
	found
)

// find reports whether visit returns found for a file below a directory.
func find(p place, name string, visit func(name string, mode fs.FileMode) verdict) (bool, error) {
	d, err := p.open()
	if isMissing(err) { // the services may still be running
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer d.close()

	entries, err := d.list()
	if err != nil && !isMissing(err) {
		return false, err
	}
	for _, e := range entries {
		child := path.Join(name, e.Name())
		result := visit(child, e.Type())
		if result == found {
			return true, nil
		}
		if result == skip || !e.IsDir() {
			continue
		}

		if ok, err := find(d.at(e.Name()), child, visit); ok || err != nil {
			return ok, err
		}
	}
	return false, nil
}
