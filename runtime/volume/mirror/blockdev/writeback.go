package blockdev

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/signals/notify"
)

const (
	// writeBackDelay is the longest time from the first change of a file system until it is synced.
	writeBackDelay = time.Second
	// saveDelay is the least time from a save until the sync. It lets the program rename the file and
	// set its mode, so that one sync includes those changes.
	saveDelay = 25 * time.Millisecond
	// bulkSaves further saves within saveDelay indicate a bulk operation, such as unpacking an archive,
	// which a sync would slow down. The saves are counted again after bulkPause.
	bulkSaves = 12
	bulkPause = 100 * time.Millisecond
	// eventPause is the least time between two reads of events. The kernel merges them meanwhile.
	eventPause = 10 * time.Millisecond
	// tablePause is the least time between two reads of the mount table, which take a millisecond for
	// 500 mounts. Each container that starts or stops on the host changes it.
	tablePause = 250 * time.Millisecond

	// Syncs start early for one part in earlyShare of the time. After a quiet period, they may take
	// earlyBurst in a row, which suffices for an upload and its thumbnails.
	earlyShare = 30
	earlyBurst = 150 * time.Millisecond

	// saveEvents are the fanotify events of a save: a file that was open for writing is closed, or a
	// file is renamed.
	saveEvents = unix.FAN_CLOSE_WRITE | unix.FAN_MOVED_TO
	// editEvents are those of the other changes. A store into mapped memory has none, but the file is
	// closed when its last mapping ends.
	editEvents   = unix.FAN_MODIFY | unix.FAN_ATTRIB | unix.FAN_CREATE | unix.FAN_DELETE
	changeEvents = saveEvents | editEvents | unix.FAN_ONDIR

	// maskOffset is the position of the event types in an event.
	maskOffset = 8
	// fsidOffset is the position of the file system's ID in an event: after the metadata, and the
	// header of the first record.
	fsidOffset = unix.FAN_EVENT_METADATA_LEN + 4
	fsidEnd    = fsidOffset + 8
)

// WriteBack syncs each ext4 file system that is mounted directly below dir: as soon as a written file
// is closed or renamed, within a [syncBudget], and at most a second after any change. It sleeps while
// nothing changes, and returns when no such file system is left. It waits for their devices, so it
// must not run in the process that exports them.
//
// Mount options cannot do this. With commit=1 and nodelalloc, a commit includes only the blocks that
// are new, so a file that is being written keeps a gap where one commit ended within a block.
func WriteBack(dir string, log *slog.Logger) error {
	return writeBack(dir, newEventGroup(log), writeBackDelay, log)
}

// newEventGroup returns the descriptor of a new fanotify group, or -1.
func newEventGroup(log *slog.Logger) int {
	const flags = unix.FAN_CLASS_NOTIF | unix.FAN_REPORT_FID | unix.FAN_CLOEXEC | unix.FAN_NONBLOCK
	events, err := unix.FanotifyInit(flags, unix.O_RDONLY)
	if err != nil {
		log.Warn("cannot use fanotify", "err", err)
		return -1 // poll ignores it, and marks fail
	}
	return events
}

// writeBack implements WriteBack. It accesses no mount itself, because even closing a file can wait
// for the device, and one volume must not delay the others.
func writeBack(dir string, events int, delay time.Duration, log *slog.Logger) error {
	table, err := unix.Open(mountTable, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &os.PathError{Op: "open", Path: mountTable, Err: err}
	}
	defer unix.Close(table)

	set := &syncerSet{events: events, delay: delay, log: log, syncers: map[Mount]*syncer{}}
	buf := make([]byte, 16<<10)
	var tableRead time.Time
	tableChanged := true
	for {
		if tableChanged {
			mounts, err := mountDevices(dir)
			if err != nil {
				return err
			}
			tableRead = time.Now()
			set.update(mounts)
			if len(mounts) == 0 {
				return nil
			}
		}

		// The kernel keeps a change of the table until that is polled again.
		fds := []unix.PollFd{{Fd: int32(table), Events: unix.POLLPRI}, {Fd: int32(events), Events: unix.POLLIN}}
		timeout := -1
		if pause := tablePause - time.Since(tableRead); pause > 0 {
			fds[0].Fd = -1
			timeout = int(pause.Milliseconds()) + 1
		}
		if _, err := unix.Poll(fds, timeout); err != nil && !errors.Is(err, unix.EINTR) {
			return os.NewSyscallError("poll", err)
		}

		tableChanged = fds[0].Revents != 0
		if fds[1].Revents != 0 {
			if err := set.readEvents(buf); err != nil {
				return err
			}
			time.Sleep(eventPause)
		}
	}
}

// A syncerSet has a syncer for each mount. They share a fanotify group, because a host allows only
// 128 of those.
type syncerSet struct {
	events  int           // the group's descriptor
	delay   time.Duration // see writeBackDelay
	log     *slog.Logger
	syncers map[Mount]*syncer
}

// update starts and stops syncers to match the result of mountDevices.
func (set *syncerSet) update(mounts map[Mount]uint64) {
	// The table does not reveal that a volume was mounted again, but its mark has ended with the unmount.
	marked := markedDevices(set.events)
	for mount, s := range set.syncers {
		device, mounted := mounts[mount]
		if !mounted {
			close(s.unmounted)
			delete(set.syncers, mount)
		} else if !marked[device] {
			s.setChanged(time.Time{}) // at an unknown time
		}
	}

	for mount := range mounts {
		if set.syncers[mount] != nil {
			continue
		}

		s := &syncer{
			mount:     mount,
			events:    set.events,
			log:       set.log,
			changed:   make(chan time.Time, 1),
			saved:     notify.New(),
			unmounted: make(chan struct{}),
		}
		s.setChanged(time.Time{}) // at an unknown time
		set.syncers[mount] = s
		go s.run(set.delay)
	}
}

// readEvents passes all queued events to the syncers.
func (set *syncerSet) readEvents(buf []byte) error {
	for {
		n, err := unix.Read(set.events, buf)
		if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR) {
			return nil
		}
		if err != nil {
			return os.NewSyscallError("read fanotify events", err)
		}

		now := time.Now()
		for rest := buf[:n]; len(rest) > 0; {
			length := binary.NativeEndian.Uint32(rest)
			set.dispatch(rest[:length], now)
			rest = rest[length:]
		}

		if n < len(buf)/2 {
			return nil // further events are new, and can wait to be merged
		}
	}
}

// dispatch passes an event to the syncers of its file system. A volume and its duplicate have the
// same ID. The event for an overflow of the queue has none, and applies to all.
func (set *syncerSet) dispatch(event []byte, now time.Time) {
	isSave := binary.NativeEndian.Uint64(event[maskOffset:])&saveEvents != 0
	for _, s := range set.syncers {
		if len(event) >= fsidEnd && !s.hasID(event[fsidOffset:fsidEnd]) {
			continue
		}

		if isSave {
			s.saves.Add(1)
			s.saved.Notify()
		}
		s.setChanged(now)
	}
}

// A syncBudget limits how early the syncs after saves start. It counts their time and not their
// number, because a sync writes all changes of a volume: it is short beside a log, and long beside a
// busy database. The zero value is a full budget.
type syncBudget struct {
	next time.Time // the earliest start; the further in the past, the more is left
}

// spend records a sync. The debt is limited, so that a large file does not delay later ones for long.
func (b *syncBudget) spend(start, end time.Time) {
	if full := start.Add(-earlyShare * earlyBurst); b.next.Before(full) {
		b.next = full
	}

	b.next = b.next.Add(earlyShare * end.Sub(start))
	if latest := end.Add(writeBackDelay); b.next.After(latest) {
		b.next = latest
	}
}

// A syncer syncs one mount after its changes.
type syncer struct {
	mount  Mount
	events int
	log    *slog.Logger
	fsid   atomic.Pointer[unix.Fsid] // nil until the mount is watched

	changed   chan time.Time // has the time of the oldest change that run has not received
	saved     notify.Signal  // one of the changes is a save
	saves     atomic.Int64   // counts the events of saves
	unmounted chan struct{}

	// Only run uses these fields.
	budget     syncBudget
	warned     bool     // that the mount cannot be watched
	syncErrors []string // those that were logged
}

func (s *syncer) hasID(id []byte) bool {
	fsid := s.fsid.Load()
	return fsid != nil &&
		fsid.Val[0] == int32(binary.NativeEndian.Uint32(id)) &&
		fsid.Val[1] == int32(binary.NativeEndian.Uint32(id[4:]))
}

func (s *syncer) setChanged(at time.Time) {
	select {
	case s.changed <- at:
	default:
	}
}

func (s *syncer) run(delay time.Duration) {
	for {
		select {
		case <-s.unmounted:
			return
		case at := <-s.changed:
			s.schedule(at.Add(delay), func() {
				s.watch()
				s.sync()
			})
		}
	}
}

// schedule calls sync at a deadline, or earlier after a save. The sync includes all changes until
// then, so most of them need not cause events.
func (s *syncer) schedule(deadline time.Time, sync func()) {
	s.ignore(editEvents)
	saved := s.awaitSave(deadline)
	if saved {
		s.ignore(saveEvents)
		sleepWithin(time.Until(s.budget.next), deadline)
		s.awaitBulkEnd(deadline)
	}

	select {
	case <-s.changed:
	default:
	}
	select {
	case <-s.saved.C():
		saved = true
	default:
	}

	start := time.Now()
	sync()
	if saved { // a database that keeps its files open leaves the budget to the uploads beside it
		s.budget.spend(start, time.Now())
	}
}

// awaitSave reports whether a file is saved before a deadline.
func (s *syncer) awaitSave(deadline time.Time) bool {
	select {
	case <-s.saved.C():
		return true
	case <-time.After(time.Until(deadline)):
		return false
	}
}

// awaitBulkEnd waits until saveDelay has passed with few saves, or until a deadline.
func (s *syncer) awaitBulkEnd(deadline time.Time) {
	for time.Now().Before(deadline) {
		before := s.saves.Load()
		_ = s.mark(unix.FAN_MARK_ADD, saveEvents) // a failure causes only an earlier sync
		sleepWithin(saveDelay, deadline)
		if s.saves.Load()-before < bulkSaves {
			return
		}

		s.ignore(saveEvents)
		sleepWithin(bulkPause, deadline)
	}
}

func sleepWithin(d time.Duration, deadline time.Time) {
	time.Sleep(min(d, time.Until(deadline)))
}

// sync syncs the file system. If it cannot, the file system counts as changed, and each cause is
// logged once.
func (s *syncer) sync() {
	err := s.mount.withMountedRoot("sync", unix.Syncfs)
	if err == nil || isUnmounted(err) {
		return
	}
	s.setChanged(time.Now())

	if !slices.Contains(s.syncErrors, err.Error()) {
		s.syncErrors = append(s.syncErrors, err.Error())
		s.log.Warn("cannot write back a mirrored volume; a failover may lose uploads and other writes without fsync", "err", err)
	}
}

func isUnmounted(err error) bool {
	return errors.Is(err, errNotMounted) || errors.Is(err, os.ErrNotExist)
}

// watch requests an event for the next change. If it cannot, the file system counts as changed.
func (s *syncer) watch() {
	err := s.mark(unix.FAN_MARK_ADD, changeEvents)
	if err == nil {
		return
	}
	s.setChanged(time.Now())

	gone := isUnmounted(err) || errors.Is(err, unix.EIO)
	if !gone && !s.warned {
		s.warned = true
		s.log.Warn("cannot watch a mirrored volume for changes; syncing it every second", "err", err)
	}
}

// ignore turns some events off.
func (s *syncer) ignore(events uint64) {
	_ = s.mark(unix.FAN_MARK_REMOVE, events) // a failure causes only needless events
}

// mark adds or removes events in the file system's fanotify mark. A mark does not keep it mounted.
func (s *syncer) mark(action uint, events uint64) error {
	return s.mount.withMountedRoot("watch", func(fd int) error {
		var st unix.Statfs_t
		if err := unix.Fstatfs(fd, &st); err != nil {
			return err
		}

		s.fsid.Store(&st.Fsid)
		return unix.FanotifyMark(s.events, action|unix.FAN_MARK_FILESYSTEM, events, fd, "")
	})
}
