package agenttest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing/fstest"
	"time"
)

// A directoryStore has the snapshots and the reverts of a machine's directories. It outlives the agents, and
// a power cut loses none of it. Each snapshot is a whole copy.
type directoryStore struct {
	mu        sync.Mutex
	random    *rand.Rand
	snapshots map[string]directorySnapshot // by ID
	holds     map[string]*directoryHold    // by the request of the revert
	reverted  map[string]bool              // the requests of the completed reverts
	busy      map[directoryPhase]int       // the number of calls in each phase
	full      bool                         // no directory has room for a snapshot
	readTime  time.Duration                // of each snapshot; 0 selects a random one
}

// A directorySnapshot has the files of each directory, by name. It is never modified.
type directorySnapshot map[string]fstest.MapFS

// A directoryHold keeps containers from mounting the directories of a revert.
type directoryHold struct {
	dirs    []string
	since   time.Time
	saved   bool // the present state is set aside
	writing bool
}

// A directoryPhase is a part of a node's work on a snapshot or a revert.
type directoryPhase string

const (
	readingDirectories directoryPhase = "reading"
	runningHooks       directoryPhase = "running hooks"
	readingChanges     directoryPhase = "reading changes"
	syncingSnapshot    directoryPhase = "syncing"
	reportingSnapshot  directoryPhase = "reporting the snapshot"

	holdingDirectories directoryPhase = "holding"
	settingAside       directoryPhase = "setting aside"
	reportingSetAside  directoryPhase = "reporting the set-aside state"
	writingFiles       directoryPhase = "writing"
	reportingRevert    directoryPhase = "reporting the revert"
)

// phaseTime is longer than shopTick, so that each phase sees an upload, and a test sees each phase.
const phaseTime = shopTick + 20*time.Millisecond

const noRoom = "the node's disk has no room for it"

func newDirectoryStore(seed uint64) *directoryStore {
	return &directoryStore{
		random:    rand.New(rand.NewPCG(seed, 6)),
		snapshots: map[string]directorySnapshot{},
		holds:     map[string]*directoryHold{},
		reverted:  map[string]bool{},
		busy:      map[directoryPhase]int{},
	}
}

func (d *directoryStore) locked(do func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	do()
}

// drawReadTime sometimes returns more time than a rehearsal takes.
func (d *directoryStore) drawReadTime() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.readTime > 0 {
		return d.readTime
	}
	return pickOne(d.random, phaseTime, phaseTime, phaseTime, time.Second, 9*time.Second)
}

func (d *directoryStore) isIn(phase directoryPhase) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.busy[phase] > 0
}

// snapshot returns nil if the store has none with that ID.
func (d *directoryStore) snapshot(id string) directorySnapshot {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.snapshots[id]
}

// problem returns why a directory would get no snapshot now, or "".
func (d *directoryStore) problem() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.full {
		return noRoom
	}
	return ""
}

// hold returns the state of a revert, and creates it for a new request.
func (d *directoryStore) hold(request string, dirs []string) directoryHold {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.holds[request] == nil {
		d.holds[request] = &directoryHold{dirs: dirs, since: time.Now()}
	}
	return *d.holds[request]
}

// beginWriting reports whether a revert has files left to write.
func (d *directoryStore) beginWriting(request string) (pending bool, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	hold := d.holds[request]
	switch {
	case d.reverted[request]:
		return false, nil
	case hold == nil || !hold.saved:
		return false, fmt.Errorf("revert %s is not prepared", request)
	}
	hold.writing = true
	return true, nil
}

// endWriting releases the directories, also from the unfinished reverts that this one has replaced.
func (d *directoryStore) endWriting(request string, dirs []string) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.reverted[request] = true
	isUnwritten := func(dir string) bool { return !slices.Contains(dirs, dir) }
	maps.DeleteFunc(d.holds, func(_ string, hold *directoryHold) bool {
		return hold.writing && !slices.ContainsFunc(hold.dirs, isUnwritten)
	})
}

// checkMount returns an error if a revert holds a directory. d may be nil.
func (d *directoryStore) checkMount(dir string) error {
	if d == nil {
		return nil
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	for _, hold := range d.holds {
		if slices.Contains(hold.dirs, dir) {
			return fmt.Errorf("%s is being reverted", dir)
		}
	}
	return nil
}
