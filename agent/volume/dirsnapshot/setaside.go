package dirsnapshot

import (
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"reflect"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/dirsnapshot/packs"
	"github.com/skein-dev/skein/internal/backup/blocks"
)

// zfsMagic is the type of ZFS in statfs.
const zfsMagic = 0x2fc12fc1

// checkAndSetAside ensures that the plans can be applied, and that whatever they replace stays recoverable.
// isResumed means that the revert has already changed files.
func (x *session) checkAndSetAside(isResumed bool) error {
	for _, p := range x.parts {
		if err := p.saveAndVerify(); err != nil {
			return err
		}
	}
	if !isResumed {
		if err := x.checkRoom(); err != nil {
			return err
		}
	}
	if x.dryRun {
		return nil
	}

	aside := &snapshot{ID: x.request.GetSetAside(), Namespace: x.namespace, Pinned: true}
	earlier := x.records.read().snapshot(aside.ID)
	for _, d := range x.dirs {
		m := x.outcome(d)
		if isResumed {
			var err error
			if m, err = x.partOf(d).addLaterWrites(earlier.member(d.Name), m); err != nil {
				return fmt.Errorf("set the present state of %s aside: %w", d.Name, err)
			}
		}
		aside.Members = append(aside.Members, m)
	}

	return x.records.update(func(c *catalog) {
		x.recordBases(c)
		if earlier == nil || !reflect.DeepEqual(earlier.Members, aside.Members) {
			c.removeSnapshots(func(s *snapshot) bool { return s.ID == aside.ID })
			c.Snapshots = append(c.Snapshots, aside)
		}
	})
}

func (x *session) partOf(d *directory) *part {
	return find(x.parts, func(p *part) bool { return p.directory == d || p.directory == d.same })
}

// saveAndVerify stores the present state, and reads the blocks that the revert and its undo need.
func (p *part) saveAndVerify() error {
	if p.checked == p.plan {
		return nil
	}
	if !p.job.dryRun && p.present != nil {
		if err := p.save(); err != nil {
			return err
		}
		if err := p.compare(); err != nil { // reports a refusal
			return err
		}

		err := p.verify(p.plan.Replaced())
		if errors.Is(err, packs.ErrDamaged) {
			return errors.Join(errRepaired, p.repair())
		}
		if err != nil {
			return err
		}
	}

	if err := p.verify(p.plan.Needed()); err != nil {
		return p.explain(err)
	}
	p.checked = p.plan
	return nil
}

func (p *part) verify(ids iter.Seq[blocks.ID]) error {
	for id := range ids {
		if _, err := p.store.Get(id); err != nil {
			return err
		}
		if err := p.job.ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// statDisk describes the disk of a directory, or returns an obstacle if that is read-only.
func (p *part) statDisk() (*unix.Statfs_t, error) {
	nearest, _, err := statNearest(p.Path)
	if err != nil {
		return nil, err
	}

	var st unix.Statfs_t
	if err := unix.Statfs(nearest, &st); err != nil {
		return nil, &fs.PathError{Op: "statfs", Path: nearest, Err: err}
	}
	if st.Flags&unix.ST_RDONLY != 0 {
		return nil, &obstacle{name: p.Name, problem: "its file system is read-only"}
	}
	return &st, nil
}

// checkRoom returns an obstacle if the files of the snapshot do not fit on their disks.
func (x *session) checkRoom() error {
	needed := map[unix.Fsid]int64{}
	for _, p := range x.parts {
		st, err := p.statDisk()
		if err != nil {
			return err
		}

		needed[st.Fsid] += p.plan.Growth(st.Type == unix.BTRFS_SUPER_MAGIC || st.Type == zfsMagic)
		free := int64(st.Bavail) * st.Bsize
		if hasLimit := st.Blocks > 0; hasLimit && needed[st.Fsid] > free {
			problem := fmt.Sprintf("that needs %.1f MB on its disk, which has %.1f MB free", float64(needed[st.Fsid])/1e6, float64(free)/1e6)
			return &obstacle{name: p.Name, problem: problem}
		}
	}
	return nil
}

// addLaterWrites returns the member that was set aside before the revert began, with what programs on the host
// have written since. present describes the partly reverted directory. before may be nil.
func (p *part) addLaterWrites(before, present *member) (*member, error) {
	if !before.isSaved() {
		if _, hasWrites := p.plan.LaterWrites(nil); hasWrites || before == nil {
			return present, nil
		}
		return before, nil
	}

	m := *before
	index, err := readIndex(p.store, m.Index, nil)
	if err != nil && !errors.Is(err, packs.ErrDamaged) {
		return nil, err
	}
	added, hasOthers := p.plan.LaterWrites(index)

	if len(added) > 0 {
		if m.Index, err = p.putIndex(index.With(p.present, added)); err != nil {
			return nil, err
		}
	}
	if hasOthers {
		isKept, err := p.isKeptIn(m.Later)
		if err != nil {
			return nil, err
		}
		if !isKept {
			m.Later = append(slices.Clone(m.Later), present.Index)
		}
	}
	return &m, nil
}

// isKeptIn reports whether the last of some states has all data that the plan replaces. A revert that is stuck
// would otherwise add a state with each attempt.
func (p *part) isKeptIn(states []packs.Stream) (bool, error) {
	if len(states) == 0 {
		return false, nil
	}
	last, err := readIndex(p.store, states[len(states)-1], nil)
	if errors.Is(err, packs.ErrDamaged) {
		return false, nil
	}
	return err == nil && p.plan.IsKeptIn(last), err
}
