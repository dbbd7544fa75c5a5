// Package hostdata remembers which host paths have had files, and detects when such a path vanishes, as
// it does if its disk is not mounted.
//
// A path has vanished if it is missing, or is another directory than before that is empty or lies below
// the mount point of the former one. A directory whose files were deleted, such as a queue, has not
// vanished. Neither has one that was copied to a new disk.
package hostdata

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

var (
	// systemDirs hold no data.
	systemDirs = []string{"/dev", "/proc", "/run", "/sys", "/var/run"}
	// removableMedia is the exception among systemDirs.
	removableMedia = "/run/media"
)

// maxUsers bounds record.Users, from which deleted Pods are not removed.
const maxUsers = 64

// A record describes a path that has had files.
type record struct {
	Data identity `json:"data"`           // what had the files
	Disk string   `json:"disk,omitempty"` // the mount point of Data
	// InMemory means that Data is on a file system that a boot empties.
	InMemory bool `json:"inMemory,omitempty"`
	// StandIn is the directory that last took its place. Services may have written to it since.
	StandIn identity `json:"standIn,omitzero"`
	Missing bool     `json:"missing,omitempty"`
	Since   int64    `json:"since,omitempty"` // Unix time at which the path last vanished
	// Users are the containers that have mounted the stand-in. They keep it when the data returns.
	Users []string `json:"users,omitempty"`
}

// stored is the content of a Tracker's file.
type stored struct {
	Boot  string            `json:"boot"`
	Paths map[string]record `json:"paths"`
}

// A Tracker holds the records of a node. It is safe for concurrent use.
type Tracker struct {
	file string
	log  *slog.Logger

	mu    sync.Mutex
	state stored
}

// Open returns a Tracker that keeps its records in file, or in memory if that is empty. boot identifies
// the host's current boot.
func Open(file, boot string, log *slog.Logger) *Tracker {
	var old stored
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &old)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the records of host paths", "err", err)
	}

	if old.Boot != boot { // a boot empties /tmp
		maps.DeleteFunc(old.Paths, func(path string, r record) bool { return r.InMemory || hostpaths.Within(path, "/tmp") })
	}
	t := &Tracker{file: file, log: log, state: stored{Boot: boot, Paths: map[string]record{}}}
	maps.Copy(t.state.Paths, old.Paths)
	return t
}

// Tracks reports whether a clean path may hold data.
func Tracks(path string) bool {
	isSystem := slices.ContainsFunc(systemDirs, func(dir string) bool { return hostpaths.Within(path, dir) })
	return !isSystem || hostpaths.Within(path, removableMedia)
}

// Observe updates the record of a path. It blocks while the path's file system does not respond.
func (t *Tracker) Observe(path string, now time.Time) {
	for _, name := range t.withExpected(path) {
		t.observeOne(name, now)
	}
}

// withExpected returns a path, and those below it whose files are expected. No container mounts the latter
// itself if they were on a disk of their own, so they count as parts of the path.
func (t *Tracker) withExpected(path string) []string {
	t.mu.Lock()
	defer t.mu.Unlock()

	names := []string{path}
	for name, r := range t.state.Paths {
		if r.Data == lostData && path != "/" && name != path && hostpaths.Within(name, path) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func (t *Tracker) observeOne(path string, now time.Time) {
	if !Tracks(path) {
		return
	}
	found, err := probe(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.log.Debug("cannot read host path", "path", path, "err", err)
		return
	}

	t.update(path, func(r *record) { r.observe(found, now) })
}

func (r *record) observe(found sighting, now time.Time) {
	isUncovered := found.id != r.Data && found.isCoveredBy(r.Disk)
	isStandIn := isUncovered || found.id == r.StandIn
	switch {
	case found.hasData && !isStandIn:
		r.Data = found.id
		r.Disk = found.disk
		r.InMemory = found.inMemory
		r.Missing = false
	case r.Data == identity{}, r.Data == found.id:
		*r = record{}
	default:
		r.vanish(found.id, now)
	}
}

func (r *record) vanish(standIn identity, now time.Time) {
	if !r.Missing {
		r.Missing = true
		r.Since = now.Unix()
	}
	if standIn != (identity{}) {
		r.StandIn = standIn
	}
}

// Mounted records that a container has mounted a path as it was last observed.
func (t *Tracker) Mounted(path, user string) {
	t.update(path, func(r *record) {
		r.Users = slices.DeleteFunc(slices.Clone(r.Users), func(other string) bool { return other == user })
		if r.Missing {
			r.Users = append(r.Users, user)
			r.Users = r.Users[max(0, len(r.Users)-maxUsers):]
		}
	})
}

// Accept forgets the earlier files of a path that had vanished by the given Unix time.
func (t *Tracker) Accept(path string, until int64) {
	for _, name := range t.withExpected(path) {
		t.update(name, func(r *record) {
			if r.Missing && r.Since <= until {
				*r = record{}
			}
		})
	}
}

// lostData stands for the files of a path that this node has never had.
var lostData = identity{Inode: math.MaxUint64}

// Expect records that a path had files on another host, so it has vanished unless it has some here.
func (t *Tracker) Expect(path string, now time.Time) {
	if !Tracks(path) {
		return
	}

	t.update(path, func(r *record) {
		if r.Data == (identity{}) {
			*r = record{Data: lostData}
		}
	})
	t.Observe(path, now)
}

// Reject records that the directory at a path lacks the path's files, although it has entries. A restore
// creates such a directory for the paths below it. An empty directory is left to Expect.
func (t *Tracker) Reject(path string, now time.Time) {
	found, err := probe(path)
	if err != nil || !found.hasData || !Tracks(path) {
		return
	}

	t.update(path, func(r *record) {
		if !r.Missing {
			*r = record{Data: lostData}
		}
		r.vanish(found.id, now)
	})
}

// LastDisk returns the mount point of the disk that last had the files of a path, or "".
func (t *Tracker) LastDisk(path string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.state.Paths[path].Disk
}

// Forget removes the records of the paths that match, because their files have been replaced on purpose.
func (t *Tracker) Forget(match func(path string) bool) {
	t.mu.Lock()
	paths := slices.Collect(maps.Keys(t.state.Paths))
	t.mu.Unlock()

	for _, path := range paths {
		if match(path) {
			t.update(path, func(r *record) { *r = record{} })
		}
	}
}

// HasVanished reports whether a path lacked its files when it was last observed.
func (t *Tracker) HasVanished(path string) bool {
	loss, lost := t.Loss(path, "")
	return lost && !loss.Returned
}

// FindVanished observes the recorded paths in a directory, and the directory itself. It returns the first
// that has vanished, or "".
func (t *Tracker) FindVanished(dir string, now time.Time) string {
	t.mu.Lock()
	paths := slices.Sorted(maps.Keys(t.state.Paths))
	t.mu.Unlock()

	for _, path := range paths {
		if !hostpaths.Within(path, dir) {
			continue
		}
		t.Observe(path, now)
		if t.HasVanished(path) {
			return path
		}
	}
	return ""
}

// A Loss describes a path that has vanished.
type Loss struct {
	Path     string // the container's, or an expected one below it
	Since    int64  // Unix time
	Returned bool   // the path has files again, but the container still mounts the stand-in
}

// Loss reports whether a path has vanished for a container. It does not access the path.
func (t *Tracker) Loss(path, user string) (Loss, bool) {
	names := t.withExpected(path)
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, name := range names {
		if r := t.state.Paths[name]; r.Missing {
			return Loss{Path: name, Since: r.Since}, true
		}
	}
	if r := t.state.Paths[path]; slices.Contains(r.Users, user) {
		return Loss{Path: path, Since: r.Since, Returned: true}, true
	}
	return Loss{}, false
}

// update changes a record and saves it. A failure to save must not keep a container from starting.
func (t *Tracker) update(path string, change func(*record)) {
	t.mu.Lock()
	defer t.mu.Unlock()

	r := t.state.Paths[path]
	change(&r)
	if reflect.DeepEqual(r, t.state.Paths[path]) {
		return
	}

	t.state.Paths[path] = r
	if r.Data == (identity{}) {
		delete(t.state.Paths, path)
	}
	if err := t.save(); err != nil {
		t.log.Warn("cannot save the records of host paths", "err", err)
	}
}

func (t *Tracker) save() error {
	text, err := json.Marshal(t.state)
	if err != nil || t.file == "" {
		return err
	}
	return atomicfile.Write(t.file, text)
}
