package hostrestore

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/project/holder"
	"github.com/skein-dev/skein/internal/project/inplace"
)

const (
	// stagedName is the directory in entry.Work into which the archive is unpacked.
	stagedName = "data"
	// stagedFile is the name in that directory of a path that is a single file.
	stagedFile = "file"
)

// finishSwitches runs the remaining phases of those entries whose switch has begun. A path that fails holds
// back only the paths below it.
func (r *Restorer) finishSwitches(entries []*entry) error {
	entries = slices.DeleteFunc(slices.Clone(entries), func(e *entry) bool { return !e.isSwitching() })
	slices.SortFunc(entries, func(a, b *entry) int { return cmp.Compare(a.Path, b.Path) }) // outer paths first
	for _, e := range entries {
		e.err = nil
	}

	if err := r.runPhase(entries, clearing, placing, (*entry).clear); err != nil {
		return err
	}
	if err := r.runPhase(entries, placing, placed, r.place); err != nil {
		return err
	}

	var errs []error
	for _, e := range entries {
		if e.err != nil {
			errs = append(errs, fmt.Errorf("restore %s: %w", e.Name, e.err))
		}
	}
	return errors.Join(errs...)
}

// runPhase runs a step for the entries that are in a phase. It returns only an error of the journal.
func (r *Restorer) runPhase(entries []*entry, current, next phase, step func(*entry) error) error {
	var done []*entry
	for _, e := range entries {
		if e.Phase != current {
			continue
		}

		outer := slices.IndexFunc(entries, func(o *entry) bool { return o.err != nil && inplace.Within(e.Path, o.Path) })
		if outer >= 0 {
			e.err = entries[outer].err
			continue
		}
		e.err = step(e)
		if e.err == nil {
			done = append(done, e)
		}
	}
	if len(done) == 0 {
		return nil
	}

	if err := syncDisks(done); err != nil {
		return err
	}
	return r.journal.advance(done, next)
}

// syncDisks syncs the file system of each entry once.
func syncDisks(entries []*entry) error {
	synced := map[string]bool{}
	for _, e := range entries {
		if synced[e.Disk] {
			continue
		}
		synced[e.Disk] = true

		work, err := e.openWork()
		if err != nil {
			return err
		}
		err = work.syncFS()
		work.close()
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *entry) openWork() (dir, error) {
	work, err := openDir(e.Work)
	if isMissing(err) {
		return dir{}, fmt.Errorf("its copy in %s has vanished; mount its disk, or restore it again", e.Work)
	}
	if err != nil {
		return dir{}, err
	}

	// The owner of the parent directory can replace the work directory, but not with one of the agent's.
	var st unix.Stat_t
	if err := unix.Fstat(work.fd, &st); err != nil || int(st.Uid) != os.Geteuid() {
		work.close()
		return dir{}, fmt.Errorf("%s does not belong to the agent", e.Work)
	}
	return work, nil
}

// clear sets the path's files aside.
func (e *entry) clear() error {
	work, err := e.openWork() // proves that the disk is mounted
	if err != nil {
		return err
	}
	work.close()

	live, err := openPlace(e.Path)
	if isMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer live.dir.close()

	fileType, err := live.fileType()
	if err != nil || fileType == 0 {
		return err
	}
	if err := e.createHolder(); err != nil {
		return err
	}
	aside, err := openPlace(e.Aside)
	if err != nil {
		return err
	}
	defer aside.dir.close()

	k, err := newKeeper(e)
	if err != nil {
		return err
	}
	return k.setAside(live, aside, ".", fileType == unix.S_IFDIR)
}

func (e *entry) createHolder() error {
	at, err := openPlace(e.holder())
	if err != nil {
		return err
	}
	defer at.dir.close()

	if err := holder.Create(at.shortPath()); err != nil {
		return fmt.Errorf("create %s: %w", e.holder(), err)
	}
	return nil
}

// removeEmptyAside deletes what the switch of a path without files has set aside.
func (e *entry) removeEmptyAside() {
	if aside, err := openPlace(e.Aside); err == nil {
		removeEmpty(aside)
		aside.dir.close()
	}
	if at, err := openPlace(e.holder()); err == nil {
		_ = holder.RemoveEmpty(at.shortPath()) // an empty directory does no harm
		at.dir.close()
	}
}

// setAside renames a file, or those of its contents that do not stay.
func (k *keeper) setAside(live, aside place, name string, isDir bool) error {
	if k.keeps(name) {
		return nil
	}
	if !isDir {
		return renameBeside(live, aside)
	}

	pinned, err := k.pins(live, name)
	switch {
	case err != nil:
		return err
	case pinned:
		return k.setContentsAside(live, aside, name)
	}
	return renameBeside(live, aside)
}

func (k *keeper) setContentsAside(live, aside place, name string) error {
	from, err := live.open()
	if err != nil {
		return err
	}
	defer from.close()
	original, err := from.metadata()
	if err != nil {
		return err
	}

	to, err := aside.mkdir()
	if errors.Is(err, unix.EEXIST) { // from an earlier attempt
		to, err = aside.open()
	}
	if err != nil {
		return err
	}
	defer to.close()

	entries, err := from.list()
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := k.setAside(from.at(e.Name()), to.at(e.Name()), path.Join(name, e.Name()), e.IsDir()); err != nil {
			return err
		}
	}
	return to.setMetadata(original)
}

// renameBeside renames a file, and appends a number if its new name is taken.
func renameBeside(from, to place) error {
	const attempts = 100
	err := from.rename(to)
	for n := 2; n < attempts && errors.Is(err, unix.EEXIST); n++ {
		err = from.rename(to.dir.at(withSuffix(to.name, "."+strconv.Itoa(n))))
	}
	return err
}

// withSuffix appends to a file name, and shortens it if necessary.
func withSuffix(name, suffix string) string {
	return name[:min(len(name), unix.NAME_MAX-len(suffix))] + suffix
}

// place renames the staged files to the path.
func (r *Restorer) place(e *entry) error {
	work, err := e.openWork()
	if err != nil {
		return err
	}
	defer work.close()

	staged := work.at(stagedName)
	if e.File {
		root, err := staged.open()
		if err != nil {
			return err
		}
		defer root.close()
		staged = root.at(stagedFile)
	}

	parent, err := openOrCreate(path.Dir(e.Path), e.Parents)
	if err != nil {
		return err
	}
	defer parent.close()

	k, err := newKeeper(e)
	if err != nil {
		return err
	}
	if err := k.put(staged, parent.at(path.Base(e.Path)), "."); err != nil {
		return err
	}

	r.journal.Restored[e.Path] = e.Source
	r.cfg.Switched(func(name string) bool {
		return !isLink(e.Path) && (k.replaces(name, e.Name) || k.replaces(resolveMount(name), e.Path))
	})
	return nil
}

// replaces reports whether a switch gives a name new files. root is a name of the switched path.
func (k *keeper) replaces(name, root string) bool {
	relative, ok := below(name, root)
	return name == root || ok && !k.covers(relative)
}

// put renames a staged file, or merges it with a directory that has stayed. A staged file that is missing
// was renamed by an earlier attempt.
func (k *keeper) put(staged, live place, name string) error {
	err := staged.rename(live)
	if err == nil || errors.Is(err, unix.ENOENT) {
		return nil
	}

	stagedType, stagedErr := staged.fileType()
	liveType, liveErr := live.fileType()
	switch {
	case stagedErr != nil, liveErr != nil, liveType == 0:
		return err
	case stagedType == 0, k.keeps(name):
		return nil
	case stagedType == unix.S_IFDIR && liveType == unix.S_IFDIR:
		return k.merge(staged, live, name)
	}

	// A process of the host has created the file, or it is a directory with files that stay.
	if err := renameBeside(live, live.dir.at(withSuffix(live.name, ".replaced"))); err != nil {
		return err
	}
	return staged.rename(live)
}

func (k *keeper) merge(staged, live place, name string) error {
	from, err := staged.open()
	if err != nil {
		return err
	}
	defer from.close()
	restored, err := from.metadata()
	if err != nil {
		return err
	}

	to, err := live.open()
	if err != nil {
		return err
	}
	defer to.close()

	entries, err := from.list()
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := k.put(from.at(e.Name()), to.at(e.Name()), path.Join(name, e.Name())); err != nil {
			return err
		}
	}
	return to.setMetadata(restored)
}

// discardCopies deletes the work directories of the entries that are not switching, and then the entries.
func (r *Restorer) discardCopies() error {
	var errs []error
	before := len(r.journal.Entries)
	r.journal.Entries = slices.DeleteFunc(r.journal.Entries, func(e *entry) bool {
		if e.isSwitching() {
			return false
		}
		removed, err := e.discard()
		errs = append(errs, err)
		return removed
	})

	if len(r.journal.Entries) != before {
		errs = append(errs, r.journal.save())
	}
	return errors.Join(errs...)
}

// discard deletes the work directory, and an Aside without files. It reports false if their disk is not
// mounted.
func (e *entry) discard() (bool, error) {
	if mounted, _ := mountinfo.Mounted(e.Disk); !mounted && e.Disk != "/" { // a missing one is not mounted
		return false, nil
	}
	work, err := openPlace(e.Work)
	if err != nil {
		if isMissing(err) {
			return true, nil
		}
		return false, err
	}
	defer work.dir.close()

	parent, err := work.dir.metadata()
	if err != nil {
		return false, err
	}
	if err := os.RemoveAll(work.shortPath()); err != nil {
		return false, fmt.Errorf("delete %s: %w", e.Work, err)
	}
	if e.Phase != placed {
		return true, nil
	}

	if !e.HadFiles {
		e.removeEmptyAside()
	}
	if work.dir.name == e.Path { // the time of a mount point is restored too
		return true, work.dir.setTime(parent.stat.Mtim)
	}
	return true, nil
}
