package mirror

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// holdTimeout is how long the cached data and the snapshot of a backup may take to reach the disk.
const holdTimeout = 5 * time.Minute

// ErrNoSnapshot means that a group must be backed up without a snapshot.
var ErrNoSnapshot = errors.New("the volumes cannot be backed up from a snapshot")

// A HoldError is the ErrNoSnapshot of volumes that support snapshots. Unlike a directory's freeze,
// theirs is unexpected, so the caller reports it.
type HoldError struct {
	Cause error
}

func (e *HoldError) Error() string { return "no snapshot could be taken (" + e.Cause.Error() + ")" }

func (e *HoldError) Unwrap() error { return ErrNoSnapshot }

var errHoldTimeout = errors.New("the volumes were not written back in time")

// A View is the content of a volume in the snapshot of a backup.
type View struct {
	// Dir is a path of the directory that the Pods saw. It holds untrusted symbolic links.
	Dir      string
	At       time.Time
	Bytes    int64 // that the file system uses
	Position changes.Position
	// Device has the file system of Dir.
	Device io.ReaderAt
	// Pace delays its caller while the node's volumes are busy. The Views of a group share it, and it
	// must not be called concurrently.
	Pace func()
	// Damage returns what uses the blocks that have been read so far, do not match their checksums, and
	// could not be repaired. A read returns such blocks as the disk has them, or as zeros.
	Damage func(context.Context) (damage.Report, error)
}

// A backup is the snapshot of one call to ReadGroup or CloneVolumes.
type backup struct {
	supervisor *Supervisor
	client     *client // the snapshot ends with this connection
	request    process.Hold
	mounts     []*mount      // in the order of the request's devices
	held       *process.Held // set by Take
	pace       func()
}

// ReadGroup takes a snapshot of a group of volumes between the hooks of their Pods, calls use with the
// volumes in the order of ids, and deletes the snapshot. The leader never learns of it.
//
// As in ReadSnapshot, the results of use are valid only if ReadGroup returns nil. After
// ErrNoSnapshot, use has not been called.
func (s *Supervisor) ReadGroup(ctx context.Context, ids []string, use func([]View) error) error {
	betweenHooks := func(cut Cut) error {
		take := func(replication.Freezer) error { return cut.Take(ctx) } // it is atomic, so the Pods need not be frozen
		hooks, err := freeze.Run(ctx, s.cfg.Hooks(), ids, take)
		if hooks.AfterErr != nil {
			s.log.Warn("hook failed after a backup", "volumes", ids, "err", hooks.AfterErr)
		}
		return err
	}
	return s.ReadCut(ctx, ids, betweenHooks, use)
}

// A Cut is a snapshot of several volumes that has yet to be taken.
type Cut interface {
	// WriteBack writes the volumes' cached data, so that Take is quick.
	WriteBack(ctx context.Context) error
	Take(ctx context.Context) error
}

// ReadCut is like ReadGroup, but runs no hooks. choose must take the snapshot, or return an error.
func (s *Supervisor) ReadCut(ctx context.Context, ids []string, choose func(Cut) error, use func([]View) error) error {
	b := s.startBackup(ids)
	if b == nil {
		return ErrNoSnapshot
	}
	defer b.finish()

	if err := choose(b); err != nil {
		return err
	}

	b.pace = newBackupPacer(s.busyTime()).pace
	return b.read(ctx, b.held, use)
}

// CanSnapshot reports whether ReadCut supports a volume at present.
func (s *Supervisor) CanSnapshot(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.canSnapshot(id)
}

// canSnapshot reports whether a volume supports snapshots, and is mounted on this node. The caller holds mu.
func (s *Supervisor) canSnapshot(id string) bool {
	entry := s.assigned[id]
	status := s.copies[id]
	m := s.mounts[id]

	running := s.client != nil && !s.unmounting
	supported := entry.KeepOverwritten && status.Snapshots.Known
	hasData := entry.Record.PrimaryNode() == s.cfg.Name && entry.Conversion.To != storage.ToMirrored
	mounted := m != nil && m.epoch != 0 && m.epoch == status.Epoch
	return running && supported && hasData && mounted
}

// WriteBack implements Cut.
func (b *backup) WriteBack(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, holdTimeout, errHoldTimeout)
	defer cancel()
	return b.awaitPrepared(ctx)
}

// Take implements Cut.
func (b *backup) Take(ctx context.Context) (err error) {
	b.held, err = b.take(ctx)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return &HoldError{Cause: err}
}

// startBackup returns nil unless all volumes support snapshots, and are mounted on this node.
func (s *Supervisor) startBackup(ids []string) *backup {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.client == nil || s.unmounting {
		return nil
	}

	b := &backup{supervisor: s, client: s.client, request: process.Hold{ID: mirrorstate.BackupPrefix + rand.Text()}}
	for _, id := range ids {
		if !s.canSnapshot(id) {
			return nil
		}

		b.request.Devices = append(b.request.Devices, process.DeviceRef{Volume: id, Epoch: s.copies[id].Epoch})
		b.mounts = append(b.mounts, s.mounts[id])
	}

	for _, m := range b.mounts {
		m.backups++
	}
	s.backups++
	return b
}

// release releases the snapshot. It may be repeated.
func (b *backup) release() {
	// An error ends the connection, which has the same effect.
	_ = b.client.send(process.Request{Hold: &process.Hold{ID: b.request.ID, End: true}})
}

// finish releases the snapshot, and lets the trims continue.
func (b *backup) finish() {
	b.release()

	s := b.supervisor
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, m := range b.mounts {
		m.backups--
	}
	s.backups--
}

// take writes back the volumes' cached data, and takes the snapshot.
func (b *backup) take(ctx context.Context) (*process.Held, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, holdTimeout, errHoldTimeout)
	defer cancel()

	if err := b.awaitPrepared(ctx); err != nil {
		return nil, err
	}

	answer, err := b.client.ask(ctx, process.Request{Hold: &b.request})
	if err != nil {
		return nil, err
	}
	if answer.Held == nil || len(answer.Held.Positions) != len(b.mounts) {
		return nil, errors.New("the mirror process has sent an invalid answer")
	}
	return answer.Held, nil
}

// awaitPrepared is like prepare, but returns when ctx is done.
func (b *backup) awaitPrepared(ctx context.Context) error {
	prepared := make(chan error, 1)
	go func() { prepared <- b.prepare() }() // not awaited: it may be blocked on a volume

	select {
	case err := <-prepared:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// prepare stops the trims, whose data the snapshot would have to save, and writes back the volumes.
func (b *backup) prepare() error {
	if err := b.supervisor.writeBackCached(b.request.Devices); err != nil {
		return err
	}

	for _, m := range b.mounts {
		m.busy.Lock()
		m.stopTrim()
		m.busy.Unlock()
	}
	return nil
}

// isBackedUp reports whether a backup holds a snapshot of the volume, or is about to.
func (m *mount) isBackedUp() bool {
	m.supervisor.mu.Lock()
	defer m.supervisor.mu.Unlock()
	return m.backups > 0
}

// read calls use while the snapshots of all volumes are mounted.
func (b *backup) read(ctx context.Context, held *process.Held, use func([]View) error) error {
	var refs []SnapshotRef
	var views []View
	for i, m := range b.mounts {
		refs = append(refs, SnapshotRef{Volume: m.id, ID: b.request.ID})
		views = append(views, View{At: held.Time, Position: held.Positions[i], Pace: b.pace})
	}
	return b.supervisor.mountViews(ctx, refs, views, func() error { return use(views) })
}

// mountViews mounts each snapshot, completes its View, and calls use. A snapshot is mounted only during a
// callback, so mountViews recurses once per volume.
func (s *Supervisor) mountViews(ctx context.Context, refs []SnapshotRef, views []View, use func() error) error {
	if len(refs) == 0 {
		return use()
	}

	var innerErr error
	start := process.Read{Volume: refs[0].Volume, Snapshot: refs[0].ID}
	err := s.read(ctx, start, func(e export) error {
		data := e.data
		var st unix.Statfs_t
		if err := unix.Fstatfs(int(data.Fd()), &st); err != nil {
			return &fs.PathError{Op: "statfs", Path: data.Name(), Err: err}
		}

		views[0].Dir = disk.PathAt(int(data.Fd()), ".")
		views[0].Bytes = int64(st.Blocks-st.Bfree) * st.Bsize
		views[0].Device = e.device
		views[0].Damage = e.damage
		innerErr = s.mountViews(ctx, refs[1:], views[1:], use)
		return innerErr
	})
	if _, explained := errors.AsType[damageError](err); explained {
		return err
	}
	if err != nil && !errors.Is(err, innerErr) && ctx.Err() == nil {
		return snapshotError{err: fmt.Errorf("read the snapshot for the backup: %w", err)}
	}
	return err
}

// A snapshotError is a failure of a backup's snapshot.
type snapshotError struct {
	err error
}

func (e snapshotError) Error() string { return e.err.Error() }

func (e snapshotError) Unwrap() error { return e.err }

func (snapshotError) Remedy() string {
	return `try again; the volume's node needs room for the data that changes during the backup, so check its disk with "skein status"`
}

// Changes returns the parts of a volume's device that may differ between two Views. It returns nil if
// that is unknown.
func (s *Supervisor) Changes(ctx context.Context, volume string, a, b changes.Position) *changes.Set {
	ctx, cancel := context.WithTimeout(ctx, readRequestTimeout)
	defer cancel()

	// After an error, the answer has no changes.
	answer, _ := s.ask(ctx, process.Request{Compare: &process.Comparison{Volume: volume, A: a, B: b}})
	return answer.Changes
}
