package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A conversion copies a volume between its directory and a mirrored volume with the same ID. It
// never changes the source's data. The target's identity file appears last, so a target either is
// complete and durable, or is no volume at all. An interrupted conversion starts over.

// A Conversion describes one attempt to convert a volume.
type Conversion struct {
	ID    string
	Mount string // where the mirrored volume is mounted
	// Progress is called with the percentage of the first pass.
	Progress func(percent int32)
	// Await is called when little is left to copy. It blocks until no Pod can use the volume any
	// more, and returns the volume's generation at that time. It fails if the conversion was
	// canceled, and may be called again to check that.
	Await func(ctx context.Context) (generation int64, err error)
	// CheckRoom, if not nil, returns an error unless the target has room for that many bytes. It is
	// for a target whose file system is larger than the free space of its disk.
	CheckRoom func(data int64) error

	step func(name string) // called between the changes to the disk; tests simulate crashes here
}

func (c Conversion) reached(step string) {
	if c.step != nil {
		c.step(step)
	}
}

// ErrNoSpace means that the target of a conversion is too small.
var ErrNoSpace = errors.New("not enough space")

const (
	// The Pods may stop after a pass that copied at most finalCopyBytes, or after maxLivePasses.
	finalCopyBytes = 64 << 20
	maxLivePasses  = 5
	// convertingDir holds the incomplete copy in a mirrored volume.
	convertingDir = ".converting"
)

// OldData is what happens to a directory once its volume is mirrored.
type OldData int

// The choices for OldData.
const (
	KeepOld OldData = iota // Yield quarantines it
	DropOld                // Yield turns it into a replica, which is then removed
)

// ToMirrored copies the directory v into an empty mirrored volume. It does nothing if an earlier
// call has completed.
func (s *Store) ToMirrored(ctx context.Context, c Conversion, v Persistent, old OldData) error {
	if _, err := readIdentity(c.Mount, c.ID); err == nil {
		return syncAll(c.Mount)
	} else if _, statErr := os.Lstat(filepath.Join(c.Mount, identityFile)); !errors.Is(statErr, fs.ErrNotExist) {
		return err
	}
	unlock := s.lockVolume(c.ID)
	err := s.find(ctx, v)
	unlock()
	if err != nil {
		return fmt.Errorf("find the directory of volume %s: %w", c.ID, err)
	}
	stage, data := filepath.Join(c.Mount, convertingDir), filepath.Join(c.Mount, dataDir)
	if err := errors.Join(os.RemoveAll(stage), os.RemoveAll(data)); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(s.conversionDir(c.ID)) }()
	target := replication.Open(stage)
	target.NoReserve = true
	if err := s.copyPaced(ctx, c, target); err != nil {
		return err
	}
	replica, err := target.Promote(ctx, c.ID, 1)
	if err != nil {
		return explainSpace(err)
	}
	c.reached("promoted")
	if err := os.Rename(filepath.Join(stage, c.ID, dataDir), data); err != nil {
		return explainSpace(err)
	}
	c.reached("renamed")
	if err := errors.Join(os.RemoveAll(stage), syncAll(c.Mount)); err != nil {
		return err
	}
	// If the conversion was canceled meanwhile, a Pod may be writing to the directory again.
	defer s.lockVolume(c.ID)()
	if _, err := c.Await(ctx); err != nil {
		return err
	}
	if err := s.recordMoved(c.ID, moveRecord{Generation: v.Generation, At: time.Now(), Converted: old == KeepOld}); err != nil {
		return err
	}
	c.reached("recorded")
	return explainSpace(writeIdentity(c.Mount, identity{ID: c.ID, Generation: 1, Group: replica.Group}))
}

// copyPaced is copyVolume for the directory of c. It keeps the first pass from reaching the disks of
// the mirrored volume in bursts, which would delay the commits of other volumes.
func (s *Store) copyPaced(ctx context.Context, c Conversion, target *replication.Store) error {
	mount := c.Mount
	p := newPacer(func() error { return syncAll(mount) })

	report := c.Progress
	c.Progress = func(percent int32) {
		p.pace()
		report(percent)
	}
	_, err := s.copyVolume(ctx, c, s.persistent(c.ID), target)
	syncErr := p.wait()

	return cmp.Or(err, explainSpace(syncErr))
}

// ToDirectory copies a mirrored volume into a directory with the generation that c.Await returns.
// No earlier directory may have had that generation, because such a directory counts as complete.
func (s *Store) ToDirectory(ctx context.Context, c Conversion) error {
	stage := s.conversionDir(c.ID)
	defer func() { _ = os.RemoveAll(stage) }()
	target := replication.Open(stage)
	generation, err := s.copyVolume(ctx, c, c.Mount, target)
	if err != nil {
		return err
	}
	if err := syncAll(c.Mount); err != nil { // the image is kept, but it is not unmounted cleanly
		return err
	}
	defer s.lockVolume(c.ID)()
	if err := s.yield(ctx, c.ID, generation); err != nil {
		return err
	}
	switch ident, err := s.readIdentity(c.ID); {
	case err == nil && ident.Generation == generation:
		return atomicfile.SyncDir(s.cfg.KeepDir)
	case err == nil:
		return fmt.Errorf("volume %s has generation %d on this node, newer than %d", c.ID, ident.Generation, generation)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	if _, err := target.Promote(ctx, c.ID, generation); err != nil {
		return explainSpace(err)
	}
	c.reached("promoted")
	if err := os.Rename(filepath.Join(stage, c.ID), s.persistent(c.ID)); err != nil {
		return err
	}
	return atomicfile.SyncDir(s.cfg.KeepDir)
}

// conversionDir returns a conversion's scratch directory. DropUnfilled removes it after a crash.
func (s *Store) conversionDir(id string) string {
	return filepath.Join(s.cfg.KeepDir, fillingPrefix+"conversion-"+id)
}

// copyVolume replicates the volume in dir to target, first while its Pods run and then once more
// after they have stopped. It returns the result of c.Await.
func (s *Store) copyVolume(ctx context.Context, c Conversion, dir string, target *replication.Store) (generation int64, err error) {
	scratch := s.conversionDir(c.ID)
	if err := errors.Join(validateNames(c.ID), s.Present()); err != nil {
		return 0, err
	}
	if err := errors.Join(os.RemoveAll(scratch), os.Mkdir(scratch, 0o700)); err != nil {
		return 0, explainSpace(err)
	}
	source := replication.Open(scratch)
	source.Locate = func(string) (replication.Location, error) {
		return replication.Location{Dir: dir, Index: filepath.Join(scratch, ".index")}, nil
	}
	used, _, _ := disk.Used(filepath.Join(dir, dataDir), maxFiles) // an estimate is enough
	if c.CheckRoom != nil {
		if err := c.CheckRoom(used); err != nil {
			return 0, err
		}
	}

	g := replication.Group{Members: []replication.Member{{ID: c.ID, Generation: 1}}, Progress: func(p replication.Progress) {
		c.Progress(int32(min(100, p.Read*100/max(1, used))))
	}}
	for range maxLivePasses {
		reports, err := target.ReplicateFrom(ctx, source, g)
		if err != nil {
			return 0, explainSpace(err)
		}
		c.Progress(100)
		c.reached("live pass")
		// Sent is compressed, so it understates the first pass.
		if first := g.Progress != nil; !first && reports[0].Sent <= finalCopyBytes {
			break
		}
		g.Progress = nil
	}
	if generation, err = c.Await(ctx); err != nil {
		return 0, err
	}
	c.reached("stopped")
	g.Await = func(context.Context) error { return nil }
	_, err = target.ReplicateFrom(ctx, source, g)
	c.reached("copied")
	return generation, explainSpace(err)
}

// explainSpace replaces errors about a full disk, whose advice applies to replicas.
func explainSpace(err error) error {
	if errors.Is(err, replication.ErrFull) || errors.Is(err, unix.ENOSPC) {
		return ErrNoSpace
	}
	return err
}
