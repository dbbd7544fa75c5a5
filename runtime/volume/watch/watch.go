// Package watch finds the files of a directory tree that may have changed, so that a reader need not
// examine the others. It uses fanotify, which needs CAP_SYS_ADMIN and Linux 5.9.
//
// The kernel does not report writes through a memory mapping or with asynchronous I/O. A Watcher
// therefore reports every file that was opened, and the caller adds those of [OpenInodes].
package watch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// maxPaths limits the memory of a Watcher. Beyond it, a walk is no slower than following the paths.
const maxPaths = 100_000

const (
	// entryEvents add an entry to a directory, or remove one.
	entryEvents = unix.FAN_CREATE | unix.FAN_DELETE | unix.FAN_MOVED_FROM | unix.FAN_MOVED_TO
	fileEvents  = unix.FAN_OPEN | unix.FAN_MODIFY | unix.FAN_ATTRIB | unix.FAN_CLOSE_WRITE
)

// A Change describes what may have happened to a path.
type Change uint8

const (
	// None means that neither the path nor anything below it has changed.
	None Change = iota
	// Changed means that the path, or something below it, may have changed.
	Changed
	// Replaced means that the path may be another directory, so nothing is known about its contents.
	Replaced
)

// A Watcher collects the changes in the directories that were added to it. It never forgets one. Paths
// are relative to the root of the tree, which is "". It is not safe for concurrent use.
type Watcher struct {
	fd      int
	pid     int32
	dirs    map[string]string // paths by file handle
	changes map[string]Change
	failed  bool // a directory is not watched
	lost    bool // changes were dropped
	buf     []byte
}

// New returns a Watcher without directories.
func New() (*Watcher, error) {
	const flags = unix.FAN_CLASS_NOTIF | unix.FAN_CLOEXEC | unix.FAN_NONBLOCK | unix.FAN_UNLIMITED_MARKS | unix.FAN_REPORT_DFID_NAME
	fd, err := unix.FanotifyInit(flags, unix.O_RDONLY)
	if err != nil {
		return nil, os.NewSyscallError("fanotify_init", err)
	}
	return &Watcher{fd: fd, pid: int32(os.Getpid()), dirs: map[string]string{}, changes: map[string]Change{}, buf: make([]byte, 64<<10)}, nil
}

// Close stops watching.
func (w *Watcher) Close() { _ = unix.Close(w.fd) }

// Add watches an open directory and its entries. Call it before reading them.
func (w *Watcher) Add(dirFD int, path string) {
	if w.failed {
		return
	}

	var fs unix.Statfs_t
	handle, _, err := unix.NameToHandleAt(dirFD, "", unix.AT_EMPTY_PATH)
	if err == nil {
		err = unix.Fstatfs(dirFD, &fs)
	}
	if err == nil {
		const mask = entryEvents | fileEvents | unix.FAN_ONDIR | unix.FAN_EVENT_ON_CHILD
		err = unix.FanotifyMark(w.fd, unix.FAN_MARK_ADD, mask, dirFD, ".")
	}
	if err != nil {
		w.failed = true
		return
	}

	key := binary.NativeEndian.AppendUint32(nil, uint32(fs.Fsid.Val[0]))
	key = binary.NativeEndian.AppendUint32(key, uint32(fs.Fsid.Val[1]))
	key = binary.NativeEndian.AppendUint32(key, uint32(handle.Size()))
	key = binary.NativeEndian.AppendUint32(key, uint32(handle.Type()))
	w.dirs[string(append(key, handle.Bytes()...))] = path
}

// Failed reports whether the file system cannot be watched.
func (w *Watcher) Failed() bool { return w.failed }

// Complete reports whether the Watcher has all changes up to the last Poll.
func (w *Watcher) Complete() bool { return !w.failed && !w.lost }

// Of returns what may have happened to a path.
func (w *Watcher) Of(path string) Change { return w.changes[path] }

// Touch records that a path may have changed.
func (w *Watcher) Touch(path string) { w.record(path, Changed) }

func (w *Watcher) record(path string, change Change) {
	for w.changes[path] < change {
		w.changes[path] = change
		if path == "" {
			return
		}
		path = path[:max(0, strings.LastIndexByte(path, '/'))]
		change = Changed
	}
}

// Poll receives the changes that have happened so far. The kernel queues only some thousands.
func (w *Watcher) Poll() {
	for w.Complete() {
		n, err := unix.Read(w.fd, w.buf)
		switch {
		case errors.Is(err, unix.EAGAIN):
			return
		case errors.Is(err, unix.EINTR):
		case err != nil:
			w.lost = true
		default:
			w.receive(w.buf[:n])
		}
	}
}

// The layout of an event: struct fanotify_event_metadata, and struct fanotify_event_info_fid with a name.
const (
	maskOffset   = 8
	pidOffset    = 20
	keyOffset    = unix.FAN_EVENT_METADATA_LEN + 4 // the file system's ID, and struct file_handle
	lengthOffset = keyOffset + 8                   // of the handle's bytes
	bytesOffset  = lengthOffset + 8
)

func (w *Watcher) receive(events []byte) {
	for len(events) > 0 && !w.lost {
		length := 0
		if len(events) >= bytesOffset {
			length = int(binary.NativeEndian.Uint32(events))
		}
		if length < bytesOffset || length > len(events) { // the event of an overflow has no name
			w.lost = true
			return
		}

		w.receiveEvent(events[:length])
		events = events[length:]
	}
}

func (w *Watcher) receiveEvent(event []byte) {
	mask := binary.NativeEndian.Uint64(event[maskOffset:])
	isOwn := int32(binary.NativeEndian.Uint32(event[pidOffset:])) == w.pid
	isDir := mask&unix.FAN_ONDIR != 0
	onlyOpened := mask&^(unix.FAN_OPEN|unix.FAN_ONDIR) == 0
	if onlyOpened && (isOwn || isDir) {
		return
	}

	nameOffset := bytesOffset + int64(binary.NativeEndian.Uint32(event[lengthOffset:]))
	if nameOffset > int64(len(event)) || len(w.changes) > maxPaths {
		w.lost = true
		return
	}
	dir, ok := w.dirs[string(event[keyOffset:nameOffset])]
	if !ok {
		// The parent reports the attributes of a subdirectory under that directory's handle. Until it is
		// added, nothing has been read from it.
		w.lost = !isDir
		return
	}

	name, _, _ := bytes.Cut(event[nameOffset:], []byte{0})
	path := strings.TrimPrefix(dir+"/"+string(name), "/")
	switch {
	case string(name) == ".":
		w.record(dir, Changed)
	case isDir && mask&entryEvents != 0:
		w.record(path, Replaced)
	default:
		w.record(path, Changed)
	}
}
