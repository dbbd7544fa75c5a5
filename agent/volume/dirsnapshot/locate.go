package dirsnapshot

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/backup/hostfiles"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

const (
	problemMissing  = "it does not exist"
	problemVanished = "it had files, and has vanished; check that its disk is mounted"
)

// A directory is a Directory as it is now. Its member has no Index yet.
type directory struct {
	member
	generation int64
	noHooks    bool
	// isAbsent means that nothing is at Path. The directory then has a Problem.
	isAbsent bool
	// same is an earlier directory of the set with the same Path, or nil.
	same *directory
}

// A diskID identifies the disk of a host path.
type diskID struct {
	MountPoint string `json:"mountPoint"`
	// FS is the ID of the file system. XFS and others derive it from the device number, which may change with a
	// boot. There, the path's own inode identifies the disk too.
	FS    [2]int32 `json:"fs"`
	Inode uint64   `json:"inode,omitempty"`
	Born  int64    `json:"born,omitempty"` // Unix nanoseconds, if the file system records them
}

func (d diskID) is(other diskID) bool {
	sameInode := d.Born != 0 && d.Born == other.Born && d.Inode == other.Inode
	return d.FS == other.FS || sameInode
}

// treeKey returns the name of the tree of a directory.
func treeKey(namespace string, d *skeinv1.Directory) string {
	sum := sha256.Sum256([]byte(namespace + "\x00" + d.GetName() + "\x00" + d.GetVolume()))
	return hex.EncodeToString(sum[:16])
}

// A locator finds the directories of one set.
type locator struct {
	*Service
	set  *skeinv1.DirectorySet
	host *hostfiles.Host
	// dockerPaths are left if they are inside a directory. Tools such as backup programs mount those above.
	dockerPaths []string
}

// locate returns the directories of a set in their order. It blocks while a local disk hangs.
func (s *Service) locate(set *skeinv1.DirectorySet) (dirs []*directory, _ error) {
	host, err := s.readHost()
	if err != nil {
		return nil, err
	}
	dockerPaths, err := s.cfg.DockerPaths()
	if err != nil {
		return nil, err
	}
	l := &locator{Service: s, set: set, host: host, dockerPaths: dockerPaths}

	for _, d := range set.GetDirectories() {
		found := &directory{generation: d.GetGeneration(), noHooks: d.GetNoHooks()}
		found.member = member{Name: d.GetName(), Tree: treeKey(set.GetNamespace(), d), place: place{Volume: d.GetVolume()}}
		if found.Volume != "" {
			err = l.findVolume(found)
		} else {
			err = l.findHostPath(found)
		}
		if err != nil {
			return nil, err
		}

		found.same = find(dirs, func(other *directory) bool {
			return other.Path == found.Path && other.Problem == "" && found.Problem == ""
		})
		dirs = append(dirs, found)
	}

	l.addLeft(dirs)
	return dirs, nil
}

func (d *directory) setProblem(problem string, quiet bool) {
	d.Problem = strings.ToValidUTF8(problem, "?")
	d.Quiet = quiet
}

// validText returns the text of an error as the API requires it.
func validText(err error) string { return strings.ToValidUTF8(err.Error(), "?") }

// ids returns the names of a directory for freeze.Pods.
func (d *directory) ids() []string {
	if d.Volume != "" {
		return []string{d.Volume}
	}
	return slices.Compact([]string{d.Name, d.Path})
}

func (s *Service) volumeDir(d *directory) (string, error) {
	dir, err := s.cfg.Volumes.DataDir(replication.Member{ID: d.Volume, Generation: d.generation})
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(dir)
}

func (l *locator) findVolume(d *directory) (err error) {
	d.Path, err = l.volumeDir(d)
	switch {
	case errors.Is(err, replication.ErrNoVolume):
		d.setProblem("its data is missing on the node; check that the disk of the volumes is mounted", false)
	case errors.Is(err, replication.ErrGeneration):
		d.setProblem("the node has another generation of the volume", false)
	default:
		return err
	}
	return nil
}

func (l *locator) findHostPath(d *directory) error {
	if !filepath.IsAbs(d.Name) || filepath.Clean(d.Name) != d.Name {
		d.setProblem("it is neither a volume nor a clean, absolute path", false)
		return nil
	}
	if l.omits(d, d.Name) {
		return nil
	}

	resolved, err := l.host.Resolve(d.Name)
	if err == nil && !utf8.ValidString(resolved) {
		err = errors.New("it leads to a path that is not UTF-8")
	}
	if _, failed := errors.AsType[*fs.PathError](err); failed && !errors.Is(err, unix.ELOOP) {
		return err
	}
	if err != nil {
		d.setProblem(err.Error(), false)
		return nil
	}
	if l.omits(d, resolved) {
		return nil
	}

	d.Path = resolved
	return l.examine(d)
}

func (l *locator) omits(d *directory, path string) bool {
	d.setProblem(l.host.Omission(path, l.set.GetProjectDirectory()))
	return d.Problem != ""
}

// examine completes a directory that has its Path.
func (l *locator) examine(d *directory) error {
	nearest, st, err := statNearest(d.Path)
	if err != nil {
		return err
	}
	kind := uint32(st.Mode) & unix.S_IFMT
	d.isAbsent = nearest != d.Path
	d.IsFile = !d.isAbsent && kind == unix.S_IFREG
	if kind != unix.S_IFDIR && !d.IsFile {
		d.isAbsent = false
		d.setProblem("it is neither a directory nor a regular file", true)
		return nil
	}

	var fsStat unix.Statfs_t
	if err := unix.Statfs(nearest, &fsStat); err != nil {
		return &fs.PathError{Op: "statfs", Path: nearest, Err: err}
	}
	d.Disk = diskID{MountPoint: strings.ToValidUTF8(l.host.MountPoint(d.Path), "?"), FS: fsStat.Fsid.Val}
	hasStableID := fsStat.Type == unix.EXT4_SUPER_MAGIC || fsStat.Type == unix.BTRFS_SUPER_MAGIC
	if !hasStableID && !d.isAbsent && st.Mask&unix.STATX_BTIME != 0 {
		d.Disk.Inode = st.Ino
		d.Disk.Born = st.Btime.Sec*1e9 + int64(st.Btime.Nsec)
	}

	switch {
	case d.IsFile && slices.Contains(l.set.GetLeave(), d.Name):
		d.setProblem("the project is read from it", true)
	case l.hasVanished(d):
		d.setProblem(problemVanished, false)
	case d.isAbsent:
		d.setProblem(problemMissing, true)
	}
	return nil
}

func (l *locator) hasVanished(d *directory) bool {
	if l.cfg.Node().VanishedHostPath(d.Name) == d.Name {
		return true
	}
	t := l.records.read().Trees[d.Tree]
	return t != nil && inplace.Within(d.Path, t.MountPoint) && l.host.HasLostDisk(d.Path, t.MountPoint, !d.isAbsent)
}

// statNearest describes a path, or the last of its parents that exists.
func statNearest(path string) (nearest string, st unix.Statx_t, err error) {
	for nearest = path; ; nearest = filepath.Dir(nearest) {
		err = unix.Statx(unix.AT_FDCWD, nearest, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_TYPE|unix.STATX_INO|unix.STATX_BTIME, &st)
		if err == nil {
			return nearest, st, nil
		}
		isMissing := errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR)
		if !isMissing || nearest == "/" {
			return "", st, &fs.PathError{Op: "stat", Path: nearest, Err: err}
		}
	}
}

// addLeft sets Left and Shared. A directory leaves out the others of its set, which are saved by themselves.
func (l *locator) addLeft(dirs []*directory) {
	foreign := l.withRealPaths(l.set.GetForeign())
	left := slices.Concat(l.withRealPaths(l.set.GetLeave()), l.withRealPaths(l.dockerPaths), foreign, l.host.DataDirs)
	for _, d := range dirs {
		if d.Path != "" && !d.Quiet {
			left = append(left, d.Path)
		}
	}

	for _, d := range dirs {
		if d.Path == "" {
			continue
		}
		d.leave(l.host.MountsBelow(d.Path))
		if d.Volume == "" {
			d.leave(left)
			d.Shared = slices.ContainsFunc(foreign, func(other string) bool { return inplace.Within(d.Path, other) })
		}
	}
}

// withRealPaths returns where paths lead, and where their last elements are, which may be links.
func (l *locator) withRealPaths(paths []string) (all []string) {
	for _, path := range paths {
		resolved, err := l.host.Resolve(path)
		if err == nil { // otherwise no container can mount it
			all = append(all, resolved)
		}
		if parent, err := l.host.Resolve(filepath.Dir(path)); err == nil {
			all = append(all, filepath.Join(parent, filepath.Base(path)))
		}
	}
	return all
}

// leave adds the absolute paths that are inside a place to Left.
func (p *place) leave(paths []string) {
	for _, path := range paths {
		if rest, isInside := strings.CutPrefix(path, p.Path+"/"); isInside {
			p.Left = append(p.Left, rawStr(rest))
		}
	}
	slices.Sort(p.Left)
	p.Left = slices.Compact(p.Left)
}

func (p *place) leftNames() (names []string) {
	for _, name := range p.Left {
		names = append(names, string(name))
	}
	return names
}
