package agenttest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing/fstest"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

// A mirrorSet models the disks and the mirror processes of all machines, which outlive the agents.
// Mirroring itself is ideal: all copies in sync share one content, and a resync takes no time. Each
// copy has its own record and its own snapshots.
type mirrorSet struct {
	root       string                           // has a directory for each volume
	diskUsed   atomic.Int64                     // bytes that each node reports as used
	imageBytes atomic.Pointer[map[string]int64] // the volumes' shares of diskUsed, by ID

	// mu guards the fields below, all volumes and copies, and all mirrorNodes. It is never held
	// during a call to an agent or a container runtime.
	mu      sync.Mutex
	random  *rand.Rand
	volumes map[string]*mirroredVolume // by ID
	// wake has an entry for each machine whose mirror process is running.
	wake map[string]notify.Signal

	cutError error // see failCuts
}

// A mirroredVolume has two kinds of content: real files, and numbered writes that stay in memory.
type mirroredVolume struct {
	dir    string
	writes volumetest.Data
	claim  string                 // namespace/name
	copies map[string]*mirrorCopy // by node

	server      string // the node that serves I/O, or ""
	epoch       uint64 // in which server has started
	formatted   bool   // the record may not say so yet
	released    bool   // the volume is unmounted for a move or a revert
	pausedUntil time.Time
	fenced      map[string]func() // kills the containers of each Pod that has used this epoch
}

type mirrorCopy struct {
	record    mirrorstate.Record
	term      string // with which the copy starts or has started as the primary
	blank     bool
	snapshots []*volumeSnapshot // oldest first
	deleted   []string          // IDs of snapshots, which the copy does not accept again

	// Tests set these faults.
	restored     bool // the disk went back in time; the copy does not lead until the next epoch
	resyncPaused bool // the disk has no room for the snapshot that precedes a resync
}

// A volumeSnapshot is shared by the copies that have it, and is never modified.
type volumeSnapshot struct {
	mirrorstate.Snapshot
	files  fstest.MapFS
	writes volumetest.Data
}

func newMirrorSet(root string, seed uint64) *mirrorSet {
	return &mirrorSet{
		root:    root,
		random:  rand.New(rand.NewPCG(seed, 2)),
		volumes: map[string]*mirroredVolume{},
		wake:    map[string]notify.Signal{},
	}
}

// dir returns the directory with the files of a volume.
func (s *mirrorSet) dir(id string) string { return filepath.Join(s.root, id) }

// wakeAll makes every node sync. The caller holds s.mu.
func (s *mirrorSet) wakeAll() {
	for _, wake := range s.wake {
		wake.Notify()
	}
}

// isUp reports whether a node's mirror process is running. The caller holds s.mu.
func (s *mirrorSet) isUp(node string) bool {
	_, up := s.wake[node]
	return up
}

// powerOff ends a machine's mirror process, and with it the epochs of its primaries.
func (s *mirrorSet) powerOff(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	delete(s.wake, node)
	for _, v := range s.volumes {
		if v.server == node {
			v.server = ""
		}
		if local := v.copies[node]; local != nil {
			local.term = ""
		}
	}
	s.wakeAll()
}

// mounted returns a volume that Pods on a node can use. The caller holds s.mu.
func (s *mirrorSet) mounted(node, id string) (*mirroredVolume, error) {
	v := s.volumes[id]
	if v == nil || v.server != node || v.released {
		return nil, fmt.Errorf("the mirrored volume is not ready: %s has not mounted it", node)
	}
	return v, nil
}

// attach returns the directory of a volume. It formats a new volume, and waits until the leader has
// recorded that.
func (s *mirrorSet) attach(ctx context.Context, node, id string) (string, error) {
	for ctx.Err() == nil {
		recorded, err := s.format(node, id)
		if recorded || err != nil {
			return s.dir(id), err
		}
		time.Sleep(mirrorPoll)
	}
	return "", ctx.Err()
}

func (s *mirrorSet) format(node, id string) (recorded bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	v, err := s.mounted(node, id)
	if err != nil {
		return false, err
	}
	if v.formatted {
		return v.copies[node].record.Formatted, nil
	}

	v.formatted = true
	s.wakeAll()
	return false, os.MkdirAll(v.dir, 0o700)
}

// holds reports whether a node has a copy of a volume.
func (s *mirrorSet) holds(node, id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.volumes[id] != nil && s.volumes[id].copies[node] != nil
}

// ofClaim returns the volume of a claim, or nil. The caller holds s.mu.
func (s *mirrorSet) ofClaim(claim string) *mirroredVolume {
	for _, v := range s.volumes {
		if v.claim == claim {
			return v
		}
	}
	return nil
}

// writable reports whether a write would complete now.
func (v *mirroredVolume) writable() bool {
	return v.server != "" && !v.released && !time.Now().Before(v.pausedUntil)
}

// failCuts makes all later snapshots fail.
func (s *mirrorSet) failCuts(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cutError = err
}

// cut takes a snapshot on each running copy that is in sync. The caller holds s.mu.
func (s *mirrorSet) cut(v *mirroredVolume, id string, now time.Time) error {
	if s.cutError != nil {
		return s.cutError
	}

	files, err := readTree(v.dir)
	if err != nil {
		return err
	}

	snapshot := &volumeSnapshot{Snapshot: mirrorstate.Snapshot{ID: id, Time: now, RoomToRevert: 1 << 20}, files: files, writes: v.writes}
	record := v.copies[v.server].record
	for node, local := range v.copies {
		if s.isUp(node) && record.On(node).InSync && local.snapshot(id) == nil {
			local.snapshots = append(local.snapshots, snapshot)
		}
	}
	s.wakeAll()
	return nil
}

// receiveSnapshots gives a copy in sync the snapshots of the others. The caller holds s.mu.
func (s *mirrorSet) receiveSnapshots(v *mirroredVolume, node string) {
	takesPart := func(node string) bool {
		return v.server != "" && s.isUp(node) && v.copies[v.server].record.On(node).InSync
	}

	local := v.copies[node]
	for source, other := range v.copies {
		for _, snapshot := range other.snapshots {
			lacksIt := local.snapshot(snapshot.ID) == nil && !slices.Contains(local.deleted, snapshot.ID)
			if lacksIt && takesPart(source) && takesPart(node) {
				local.snapshots = append(local.snapshots, snapshot)
			}
		}
	}
	slices.SortStableFunc(local.snapshots, func(a, b *volumeSnapshot) int { return a.Time.Compare(b.Time) })
}

// revert returns the volume to a snapshot of its primary.
func (v *mirroredVolume) revert(id string) error {
	snapshot := v.copies[v.server].snapshot(id)
	if snapshot == nil {
		return errors.New("the copy does not have the snapshot")
	}

	v.writes = snapshot.writes
	if err := os.RemoveAll(v.dir); err != nil {
		return err
	}
	return os.CopyFS(v.dir, snapshot.files)
}

func (c *mirrorCopy) snapshot(id string) *volumeSnapshot {
	for _, snapshot := range c.snapshots {
		if snapshot.ID == id {
			return snapshot
		}
	}
	return nil
}

func (c *mirrorCopy) deleteSnapshot(id string) {
	c.deleted = append(c.deleted, id)
	c.snapshots = slices.DeleteFunc(c.snapshots, func(s *volumeSnapshot) bool { return s.ID == id })
}

// readTree returns the files beneath root. If root is a file, its name in the result is ".".
func readTree(root string) (fstest.MapFS, error) {
	files := fstest.MapFS{}
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		name, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}

		data, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil // a temporary file
		}
		files[name] = &fstest.MapFile{Data: data}
		return err
	})
	return files, err
}
