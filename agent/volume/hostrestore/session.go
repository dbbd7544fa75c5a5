package hostrestore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/hostmove"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

const (
	// turnTimeout is how long Begin waits for another Session, which may be deleting a large copy.
	turnTimeout = time.Minute
	// maxReserve is how much of a large disk a copy leaves free.
	maxReserve = 1 << 30
)

// ErrBusy is returned by Begin if another Session does not end.
var ErrBusy = errors.New("another restore of host paths is running")

// A Request lists the paths of a Session.
type Request struct {
	Source string // names the origin of the archives, as in "backup ID"
	Paths  []Path
	// Untrusted lists the other directories that containers can write to; see volume.ResolveHost.
	Untrusted []string
}

// A State describes a path before its restore.
type State struct {
	Path       string // without symbolic links
	MountPoint string // of the file system that would get the files
	HasFiles   bool
	// Restored means that an earlier Session has switched the path to the same source.
	Restored bool
	// LacksDisk means that the path was on a disk of its own, which is not mounted.
	LacksDisk bool
	// InSystemTree means that only the directory of its project keeps the path from being a system path.
	InSystemTree bool
	// Linked means that the path is a link, and needs no change.
	Linked bool
}

// A Session restores some of the paths of a Request, which its methods take by index. It is not safe for
// concurrent use.
type Session struct {
	States []State

	r       *Restorer
	entries []*entry
	staged  []*entry
	held    bool
}

// Begin inspects the paths. Unless it fails, the caller must call Close.
func (r *Restorer) Begin(ctx context.Context, req Request) (*Session, error) {
	waitCtx, cancel := context.WithTimeoutCause(ctx, turnTimeout, ErrBusy)
	defer cancel()
	if r.acquire(waitCtx) != nil {
		return nil, context.Cause(waitCtx)
	}
	r.recover()

	s := &Session{r: r}
	if err := s.inspect(req); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *Session) inspect(req Request) error {
	untrusted := slices.Clone(req.Untrusted)
	for _, p := range req.Paths {
		if !p.ReadOnly && p.Link == nil {
			untrusted = append(untrusted, p.Name)
		}
	}
	for _, p := range req.Paths {
		e, err := s.r.locate(p, untrusted)
		if err != nil {
			return err
		}
		e.Source = req.Source
		s.entries = append(s.entries, e)
	}

	if err := s.mergeLinks(); err != nil {
		return err
	}

	for i, e := range s.entries {
		if e.linked {
			s.States = append(s.States, State{Path: e.Path, Linked: true})
			continue
		}
		for _, other := range s.separateEntries() {
			e.keep(other.Path, e.Path)
			if other != e && inplace.Within(other.Path, e.Path) {
				e.keep(other.Work, e.Path)
			}
		}

		hasFiles, err := e.hasFiles()
		if err != nil {
			return err
		}
		restored := s.r.journal.Restored[e.Path] == req.Source && !s.r.journal.isInterrupted(e.Path)
		s.States = append(s.States, State{
			Path: e.Path, MountPoint: e.Disk, HasFiles: hasFiles, Restored: hasFiles && restored,
			LacksDisk: e.lacksDisk(req.Paths[i].MountPoint), InSystemTree: hostpaths.IsSystem(e.Path, "/"),
		})
	}
	return nil
}

// separateEntries returns the entries whose files are in no other archive.
func (s *Session) separateEntries() []*entry {
	return slices.DeleteFunc(slices.Clone(s.entries), func(e *entry) bool { return e.inner != "" })
}

func (e *entry) hasFiles() (bool, error) {
	k, err := newKeeper(e)
	if err != nil {
		return false, err
	}
	live, err := openPlace(e.Path)
	if isMissing(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer live.dir.close()
	return k.hasFiles(live)
}

// Affects reports whether a container with a mount must stop for the switch of a path. A mount at or below
// the path would keep the old files.
func (s *Session) Affects(index int, mount string, writable bool) bool {
	mounted := resolveMount(mount)
	e := s.entries[index]
	if e.link != nil {
		return !e.linked && (inplace.Within(mount, e.Name) || inplace.Within(mounted, e.Path))
	}
	return inplace.Within(mounted, e.Path) || writable && isAbove(mounted, e.Path)
}

// Equal reports whether a path has exactly the files of an archive, in the sense of archive.Compare. It
// stops reading at the first difference.
func (s *Session) Equal(ctx context.Context, index int, r io.Reader) (bool, error) {
	e := s.entries[index]
	if e.link != nil {
		return e.linked, nil
	}
	if s.r.journal.isInterrupted(e.Path) {
		return false, nil
	}
	live, err := openPlace(e.Path)
	if isMissing(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer live.dir.close()

	if e.File {
		entries, equal, err := archive.Compare(ctx, r, live.dir.fd, func(name string) (string, bool) {
			return live.name, name != "."
		})
		return equal && entries == 1, err
	}

	k, err := newKeeper(e)
	if err != nil {
		return false, err
	}
	entries, equal, err := archive.Compare(ctx, r, live.dir.fd, func(saved string) (string, bool) {
		name, ok := e.nameOf(saved)
		return path.Join(live.name, name), ok && !k.covers(name)
	})
	if err != nil || !equal {
		return false, err
	}
	present, err := k.count(live)
	return present == entries, err
}

// Stage unpacks the archive of a path beside it. For a link, it does not read r.
func (s *Session) Stage(ctx context.Context, index int, r io.Reader) (*archive.Result, error) {
	e := s.entries[index]
	if s.held || slices.Contains(s.r.journal.Entries, e) {
		return nil, fmt.Errorf("%s cannot be staged again", e.Name)
	}
	if e.linked {
		return &archive.Result{}, nil
	}
	if slices.ContainsFunc(s.staged, func(other *entry) bool { return other.Path == e.Path }) { // one is a link to the other
		return archive.Check(ctx, r)
	}

	s.r.journal.Entries = append(s.r.journal.Entries, e)
	if err := s.r.journal.save(); err != nil {
		return nil, err
	}

	root, err := e.createWork()
	if err != nil {
		return nil, err
	}
	defer root.close()

	result := &archive.Result{}
	if e.link != nil {
		err = e.stageLink(root)
	} else {
		result, err = s.unpack(ctx, e, root, r)
	}
	if err != nil {
		return nil, err
	}
	s.staged = append(s.staged, e)
	return result, nil
}

func (s *Session) unpack(ctx context.Context, e *entry, root dir, r io.Reader) (*archive.Result, error) {
	var st unix.Statfs_t
	if err := unix.Fstatfs(root.fd, &st); err != nil {
		return nil, pathError("statfs", e.Work, err)
	}
	free := int64(st.Bavail) * st.Bsize
	result, err := archive.Unpack(ctx, root.at(".").shortPath(), free-min(free/20, maxReserve), r)
	if errors.Is(err, archive.ErrNoRoom) || errors.Is(err, unix.ENOSPC) {
		return nil, fmt.Errorf("the disk at %s is too small: %w", e.Disk, archive.ErrNoRoom)
	}
	if err != nil {
		return nil, err
	}

	if e.inner != "" {
		root, err = e.selectInner()
		if err != nil {
			return nil, err
		}
		defer root.close()
		result.Files, result.Bytes, err = measure(root)
	}
	return result, errors.Join(err, s.prepareStaged(e, root))
}

// createWork creates the work directory, and returns the directory in it for the archive.
func (e *entry) createWork() (dir, error) {
	p, err := openPlace(e.Work)
	if err != nil {
		return dir{}, err
	}
	defer p.dir.close()

	work, err := p.mkdir()
	if err != nil {
		return dir{}, err
	}
	defer work.close()

	if err := work.setACL(defaultACL, nil); err != nil { // the staged files would inherit it
		return dir{}, err
	}
	return work.at(stagedName).mkdir()
}

// prepareStaged makes a copy fit to become the entry's path.
func (s *Session) prepareStaged(e *entry, root dir) error {
	if e.File {
		return nameOnlyFile(root)
	}

	for _, inner := range s.separateEntries() {
		if name, ok := below(inner.Path, e.Path); ok {
			if err := vacate(root, name); err != nil {
				return err
			}
		}
	}

	k, err := newKeeper(e)
	if err != nil {
		return err
	}
	for _, name := range k.mounts {
		if !isVacant(root, name) {
			return fmt.Errorf("the backup has files at %s, where another file system is mounted; unmount it", disk.QuotePath(path.Join(e.Path, name)))
		}
	}
	return nil
}

// nameOnlyFile renames the file of a directory to stagedFile. A link would give the project another file of
// the host.
func nameOnlyFile(root dir) error {
	entries, err := root.list()
	if err != nil {
		return err
	}
	if len(entries) != 1 || !entries[0].Type().IsRegular() {
		return fmt.Errorf("%w: it should have one regular file", archive.ErrDamaged)
	}

	if entries[0].Name() == stagedFile {
		return nil
	}
	return root.at(entries[0].Name()).rename(root.at(stagedFile))
}

// vacate removes from a copy what is in the way of an inner path, which has an archive of its own. That
// includes a link above it, through which it would be written elsewhere.
func vacate(root dir, name string) error {
	first, rest, isAbove := strings.Cut(name, "/")
	p := root.at(first)
	fileType, err := p.fileType()
	if err != nil || fileType == 0 {
		return err
	}
	if !isAbove || fileType != unix.S_IFDIR {
		return os.RemoveAll(p.shortPath())
	}

	d, err := p.open()
	if err != nil {
		return err
	}
	defer d.close()
	return vacate(d, rest)
}

// isVacant reports whether a name in a tree is missing or an empty directory, and has only directories above it.
func isVacant(root dir, name string) bool {
	fd, err := disk.OpenBeneath(root.fd, name, dirFlags)
	if err != nil {
		return errors.Is(err, unix.ENOENT)
	}
	d := dir{fd, name}
	defer d.close()

	entries, err := d.list()
	return err == nil && len(entries) == 0
}

// Hold makes the copies durable, and keeps containers from mounting their paths until Close. The caller
// must then stop the containers that the paths affect.
func (s *Session) Hold() error {
	if err := syncDisks(s.staged); err != nil {
		return err
	}

	holds := s.r.interruptedHolds()
	for _, e := range s.staged {
		holds = append(holds, hold{e.Path, "waiting for the restore of " + e.Name + " from " + e.Source})
	}
	s.r.setHolds(holds)
	s.held = true
	return nil
}

// A Replacement is a path whose files have been set aside.
type Replacement struct{ Name, Aside string }

// An UnchangedError is an error of Switch before its first change.
type UnchangedError struct{ error }

func (e UnchangedError) Unwrap() error { return e.error }

// Switch gives the staged paths their new files. Without replace, it refuses a path that has files. If it
// fails later, the paths stay held, and the Restorer keeps trying.
func (s *Session) Switch(replace bool) (replaced []Replacement, _ error) {
	if err := s.beginSwitch(replace); err != nil {
		return nil, UnchangedError{err}
	}
	if err := s.r.finishSwitches(s.staged); err != nil {
		return nil, err
	}

	for _, e := range s.staged {
		if e.HadFiles {
			replaced = append(replaced, Replacement{e.Name, e.Aside})
		}
	}
	return replaced, s.r.discardCopies()
}

func (s *Session) beginSwitch(replace bool) error {
	if !s.held {
		return errors.New("the paths are not held")
	}

	now := s.r.cfg.Now()
	for _, e := range s.staged {
		if err := e.prepareSwitch(replace, now); err != nil {
			return err
		}
	}
	for _, e := range s.staged {
		for _, other := range s.staged {
			e.keep(other.holder(), e.Path)
		}
	}

	// The new switch supersedes an interrupted one, whose Aside stays.
	superseded := slices.DeleteFunc(slices.Clone(s.r.journal.Entries), func(old *entry) bool {
		return !old.isSwitching() || !slices.ContainsFunc(s.staged, func(e *entry) bool { return e.Path == old.Path })
	})
	if err := s.r.journal.advance(s.staged, clearing); err != nil || len(superseded) == 0 {
		return err
	}
	return s.r.journal.advance(superseded, staging)
}

// prepareSwitch repeats the inspection now that the containers have stopped, and chooses Aside.
func (e *entry) prepareSwitch(replace bool, now time.Time) (err error) {
	e.HadFiles, err = e.hasFiles()
	if err != nil {
		return err
	}
	if e.HadFiles && !replace {
		return fmt.Errorf("files were created at %s during the restore", e.Name)
	}
	if e.HadFiles && !isLink(e.Path) {
		if err := hostmove.CheckUnused(e.Path, e.Name); err != nil {
			return err
		}
	}

	e.Aside = e.chooseAside(now)
	return nil
}

func isLink(name string) bool {
	_, err := os.Readlink(name)
	return err == nil
}

// chooseAside returns an unused name for the path's files.
func (e *entry) chooseAside(now time.Time) string {
	name := path.Base(e.Path)
	if name == inplace.IgnoreFile { // the holder has its own
		name += ".replaced"
	}

	for ; ; now = now.Add(time.Second) {
		stamp := now.UTC().Format("20060102-150405")
		holder := path.Join(path.Dir(e.Path), withSuffix(path.Base(e.Path), ".replaced-"+stamp))
		if inplace.Within(e.Work, e.Path) {
			holder = path.Join(e.Path, asidePrefix+stamp)
		}
		if unix.Lstat(holder, new(unix.Stat_t)) != nil {
			return path.Join(holder, name)
		}
	}
}

// Close deletes the copies that were not switched, and ends the holds.
func (s *Session) Close() {
	s.r.recover()
	s.r.release()

	select {
	case s.r.wake <- struct{}{}:
	default:
	}
}
