package sums

import (
	"math"
	"slices"
	"sync"
	"time"
)

// Config holds the environment of a Table.
type Config struct {
	// OpenPages opens the file of the pages, and creates it if necessary.
	OpenPages func() (File, error)
	// Seals is a file that the caller syncs anyway before it changes a region that was idle. The Table
	// uses it from 1 MiB on.
	Seals File
	// Writing is held from before Unseal until the change has been recorded.
	Writing sync.Locker
	// SyncImage makes all recorded changes durable.
	SyncImage func() error
	// Failed is called in the background after an I/O error on Seals. It must not block.
	Failed func(error)
}

// A Table has the sums of one image. It uses neither a goroutine nor a timer while the image is idle,
// and then has one bit in memory for each region with sums.
type Table struct {
	cfg Config

	// These locks are held during I/O. Unlike a sync.Mutex, they let virtual time advance. flushing is
	// acquired before Config.Writing, and paging after it.
	flushing chan struct{}
	paging   chan struct{} // guards pages and closed
	pages    File          // nil until it is needed, and after an error
	closed   bool

	mu      sync.Mutex // guards the fields below; never held during I/O
	seals   sealSet
	open    map[int]*openRegion
	pending map[int64]group // overrides the stored pages, by the first block's number / groupSize
	limit   int             // the size of pending at which it is stored early
	timer   *time.Timer     // nil unless a flush is scheduled or running
	stopped bool
}

// An openRegion has changes that are not sealed yet.
type openRegion struct {
	hasPage bool      // the stored page is valid for the blocks that pending lacks
	changed time.Time // of the latest change
	version uint64    // counts the changes
	stored  uint64    // the version that the page has
}

const (
	groupSize       = 16
	groupsPerRegion = BlocksPerRegion / groupSize
)

// A group has the new sums of adjacent blocks, and Unknown for those that have not changed.
type group [groupSize]Sum

// Load returns the Table of an image. Unless intact is true, the image may have changed without it,
// and Load voids all sums.
func Load(cfg Config, intact bool) (*Table, error) {
	seals, readable, err := readSeals(cfg.Seals)
	if err != nil {
		return nil, err
	}

	t := &Table{
		cfg:      cfg,
		flushing: make(chan struct{}, 1),
		paging:   make(chan struct{}, 1),
		seals:    seals,
		limit:    maxPending,
	}
	if intact && readable {
		return t, nil
	}
	return t, t.Void()
}

// touch notes a change of a region's sums. The caller holds mu.
func (t *Table) touch(region int) {
	state := t.open[region]
	if state == nil {
		if t.open == nil {
			t.open = map[int]*openRegion{}
		}
		state = &openRegion{hasPage: t.seals.has(region)}
		t.open[region] = state
	}

	state.changed = time.Now()
	state.version++
	t.schedule()
}

// set changes the sums of n blocks from an offset on. sumOf receives their index, and may return
// Unknown for a block that keeps its sum. The caller holds mu.
func (t *Table) set(off int64, n int, sumOf func(i int) Sum) {
	if t.pending == nil {
		t.pending = map[int64]group{}
	}

	first := off / BlockSize
	touched := -1
	for i := 0; i < n; {
		block := first + int64(i)
		if region := int(block / BlocksPerRegion); region != touched {
			touched = region
			t.touch(region)
		}

		sums := t.pending[block/groupSize]
		for j := block % groupSize; j < groupSize && i < n; j++ {
			if sum := sumOf(i); sum != Unknown {
				sums[j] = sum
			}
			i++
		}
		t.pending[block/groupSize] = sums
	}
	t.hurry()
}

// Record notes that whole blocks have been written. The caller holds Config.Writing.
func (t *Table) Record(off int64, data []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.set(off, len(data)/BlockSize, func(i int) Sum { return Of(data[i*BlockSize:][:BlockSize]) })
}

// Set changes the sum of one block. The caller holds Config.Writing.
func (t *Table) Set(off int64, sum Sum) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.set(off, 1, func(int) Sum { return sum })
}

// RecordZeros notes that the whole blocks from start to end have been zeroed. A region that is zeroed
// in full loses its sums, and one without sums gets none, so holes take no space. The caller holds
// Config.Writing.
func (t *Table) RecordZeros(start, end int64) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, region := range t.regionsIn(start, end) {
		from, to := clip(region, start, end)
		if to-from == RegionSize {
			t.drop(region)
			continue
		}
		t.set(from, int((to-from)/BlockSize), func(int) Sum { return Zeros })
	}
}

// Forget makes the sums of the regions that a range touches unknown, as after a write that has failed.
// The caller holds Config.Writing, and has unsealed them.
func (t *Table) Forget(start, end int64) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, region := range t.regionsIn(start, end) {
		t.drop(region)
	}
}

// drop makes a region's sums unknown. The caller holds mu.
func (t *Table) drop(region int) {
	t.clearPending(region)

	// The state is replaced, so that a flush in progress does not take its page for valid.
	delete(t.open, region)
	t.touch(region)
	t.open[region].hasPage = false
}

func (t *Table) clearPending(region int) {
	for i := range int64(groupsPerRegion) {
		delete(t.pending, int64(region)*groupsPerRegion+i)
	}
}

// Adopt gives the blocks of a region that have no sum the one in found, which describes their present
// content. The caller holds Config.Writing.
func (t *Table) Adopt(region int, found *Page) {
	missing := t.Page(region)
	gained := false
	for i, stored := range missing {
		missing[i] = Unknown
		if stored == Unknown && found[i].IsContent() {
			missing[i] = found[i] &^ 1
			gained = true
		}
	}
	if !gained {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	// The image has not changed, so this must not postpone the seal of an earlier write.
	if state := t.open[region]; state != nil {
		changed := state.changed
		defer func() { state.changed = changed }()
	}
	t.set(int64(region)*RegionSize, BlocksPerRegion, func(i int) Sum { return missing[i] })
}

// clip returns the part of a range that is in a region.
func clip(region int, start, end int64) (from, to int64) {
	base := int64(region) * RegionSize
	return max(start, base), min(end, base+RegionSize)
}

// regionsIn returns the regions of a range that may have sums, in order. The caller holds mu.
func (t *Table) regionsIn(start, end int64) []int {
	if start >= end {
		return nil
	}
	first := int(start / RegionSize)
	last := int(min((end-1)/RegionSize, maxSectors*regionsPerSector))

	regions := slices.Collect(t.seals.between(first, last))
	if last-first < len(t.open) {
		for region := first; region <= last; region++ {
			if t.open[region] != nil {
				regions = append(regions, region)
			}
		}
	} else {
		for region := range t.open {
			if first <= region && region <= last {
				regions = append(regions, region)
			}
		}
	}

	slices.Sort(regions)
	return slices.Compact(regions)
}

// Regions returns the regions that may have sums, in order.
func (t *Table) Regions() []int {
	t.mu.Lock()
	defer t.mu.Unlock()

	return t.regionsIn(0, math.MaxInt64)
}

// ExpectsData reports whether a block that a range touches should hold anything but zeros.
func (t *Table) ExpectsData(start, end int64) bool {
	t.mu.Lock()
	regions := t.regionsIn(start, end)
	t.mu.Unlock()

	isData := func(sum Sum) bool { return sum != Unknown && sum != Zeros }
	for _, region := range regions {
		from, to := clip(region, start/BlockSize*BlockSize, end)
		if slices.ContainsFunc(t.Range(from, int((to-from+BlockSize-1)/BlockSize)), isData) {
			return true
		}
	}
	return false
}

// Page returns the sums of a region. Those that cannot be read, or are damaged, are Unknown. Unless the
// caller holds Config.Writing, the result may include changes that were recorded during the call.
func (t *Table) Page(region int) *Page {
	// The pending sums come first. They are discarded only after the stored page has them.
	var changes Page
	t.mu.Lock()
	hasPage := t.seals.has(region)
	if state := t.open[region]; state != nil {
		hasPage = state.hasPage
		for i := range groupsPerRegion {
			sums := t.pending[int64(region)*groupsPerRegion+int64(i)]
			copy(changes[i*groupSize:], sums[:])
		}
	}
	t.mu.Unlock()

	page := new(Page)
	if hasPage {
		t.readPage(region, page)
	}
	for i, sum := range changes {
		if sum != Unknown {
			page[i] = sum
		}
	}
	return page
}

// Range is like Page for n blocks from an offset on.
func (t *Table) Range(off int64, n int) []Sum {
	sums := make([]Sum, n)
	for done := 0; done < n; {
		block := off/BlockSize + int64(done)
		page := t.Page(int(block / BlocksPerRegion))
		done += copy(sums[done:], page[block%BlocksPerRegion:])
	}
	return sums
}
