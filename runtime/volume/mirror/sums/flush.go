package sums

import (
	"cmp"
	"errors"
	"io/fs"
	"slices"
	"syscall"
	"time"
)

const (
	flushInterval = 15 * time.Second
	// quietTime is how long a region stays open after its last change, at least. A checkpoint clears
	// its dirty bit earlier, so the next write has to sync the file of the seals anyway.
	quietTime = 35 * time.Second
	// maxPending is the number of new groups at which their pages are stored early. They take about
	// 2 MB of memory, and cover up to 1 GiB.
	maxPending = 16 << 10
)

// schedule ensures that a flush follows. The caller holds mu.
func (t *Table) schedule() {
	if t.timer == nil && !t.stopped {
		t.timer = time.AfterFunc(flushInterval, t.flushInBackground)
	}
}

// hurry starts the next flush now if pending is large. The caller holds mu.
func (t *Table) hurry() {
	if len(t.pending) >= t.limit && t.timer != nil && t.timer.Stop() {
		t.timer.Reset(0)
	}
}

func (t *Table) flushInBackground() {
	t.flushing <- struct{}{}
	defer func() { <-t.flushing }()

	t.mu.Lock()
	stopped := t.stopped
	t.mu.Unlock()
	if stopped {
		return
	}

	// An adoption during the first flush keeps its region from being sealed. The second usually has no work.
	t.flush(quietTime)
	t.flush(quietTime)

	t.mu.Lock()
	defer t.mu.Unlock()

	t.timer = nil
	if len(t.open) > 0 {
		t.schedule()
		return
	}
	t.open = nil // a map does not shrink
	t.pending = nil
}

// Close ends the background work, and closes the file of the pages. If seal is true, it first tries to
// make all sums durable. The image must no longer change.
func (t *Table) Close(seal bool) {
	t.mu.Lock()
	t.stopped = true
	if t.timer != nil {
		t.timer.Stop()
	}
	t.mu.Unlock()

	t.flushing <- struct{}{}
	defer func() { <-t.flushing }()

	if seal {
		t.flush(0)
	}

	t.paging <- struct{}{}
	defer func() { <-t.paging }()

	t.closed = true
	t.closePages()
}

// A job is the part of a flush for one region.
type job struct {
	region  int
	state   *openRegion
	version uint64 // of state, when the flush started
	store   bool   // the page is outdated
	seal    bool   // the region is quiet
	empty   bool   // the page has no sums
}

// isCurrent reports whether the region has not changed since the flush started. The caller holds mu.
func (t *Table) isCurrent(j job) bool {
	return t.open[j.region] == j.state && j.state.version == j.version
}

// flush stores and seals the regions that have not changed for the given time. If pending is large, it
// also stores the others. After an error, the sums stay in memory while they fit. The caller holds
// flushing.
func (t *Table) flush(quiet time.Duration) {
	jobs, large := t.plan(quiet)
	if len(jobs) == 0 {
		return
	}

	// This also fails if the copy was deleted, whose files must not be created again.
	if t.cfg.SyncImage() != nil {
		return
	}

	err := t.store(jobs)
	if err != nil {
		err = t.store(jobs) // opens the file again, in case it was deleted or truncated
	}
	if err != nil {
		if large {
			t.shed()
		}
		return
	}
	t.noteStored(jobs)

	if err := t.seal(jobs); err != nil {
		t.cfg.Failed(err)
	}
}

func (t *Table) plan(quiet time.Duration) (jobs []job, large bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	large = len(t.pending) >= t.limit
	for region, state := range t.open {
		j := job{
			region:  region,
			state:   state,
			version: state.version,
			store:   state.stored != state.version,
			seal:    time.Since(state.changed) >= quiet,
		}
		if j.seal || large {
			jobs = append(jobs, j)
		}
	}

	slices.SortFunc(jobs, func(a, b job) int { return cmp.Compare(a.region, b.region) })
	return jobs, large
}

// store makes the outdated pages durable.
func (t *Table) store(jobs []job) error {
	var file File
	for i, j := range jobs {
		if !j.store {
			continue
		}

		page := t.Page(j.region)
		jobs[i].empty = *page == Page{}

		var err error
		file, err = t.writePage(j.region, page)
		if err != nil {
			return err
		}
	}
	if file == nil {
		return nil
	}

	err := file.Sync() // only the holder of flushing closes the file
	if err != nil {
		t.paging <- struct{}{}
		t.closePages()
		<-t.paging
	}
	return err
}

// noteStored discards the pending sums that the stored pages have.
func (t *Table) noteStored(jobs []job) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, j := range jobs {
		if !j.store || t.open[j.region] != j.state {
			continue
		}

		j.state.hasPage = !j.empty
		if t.isCurrent(j) {
			j.state.stored = j.version
			t.clearPending(j.region)
		}
	}
	t.limit = len(t.pending) + maxPending
}

// shed makes the sums that cannot be stored unknown, so that they do not fill the memory.
func (t *Table) shed() {
	t.mu.Lock()
	defer t.mu.Unlock()

	for region, state := range t.open {
		if state.stored != state.version {
			t.open[region] = &openRegion{changed: state.changed, version: 1}
		}
	}
	t.pending = nil
	t.limit = maxPending
}

// seal closes the quiet regions that have still not changed. Their data and their pages are durable.
func (t *Table) seal(jobs []job) error {
	if !slices.ContainsFunc(jobs, func(j job) bool { return j.seal }) {
		return nil
	}

	t.cfg.Writing.Lock()
	defer t.cfg.Writing.Unlock()

	written := false
	for len(jobs) > 0 {
		index := jobs[0].region / regionsPerSector
		n := 1
		for n < len(jobs) && jobs[n].region/regionsPerSector == index {
			n++
		}

		changed, err := t.sealSector(index, jobs[:n])
		if err != nil {
			return err
		}
		written = written || changed
		jobs = jobs[n:]
	}

	if !written {
		return nil
	}
	return t.cfg.Seals.Sync()
}

// sealSector is the part of seal for the regions of one sector. On a full disk, they stay open.
func (t *Table) sealSector(index int, jobs []job) (written bool, err error) {
	var done, added []int

	t.mu.Lock()
	isNew := t.seals[index] == nil
	for _, j := range jobs {
		if !j.seal || !t.isCurrent(j) {
			continue
		}

		done = append(done, j.region)
		if j.state.hasPage && !t.seals.has(j.region) {
			t.seals.add(j.region)
			added = append(added, j.region)
		}
	}
	t.mu.Unlock()

	if len(added) > 0 {
		err = t.writeSector(index)
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		for _, region := range added {
			t.seals.remove(region)
		}
		if isNew {
			delete(t.seals, index)
		}
		return false, nil
	}

	for _, region := range done {
		delete(t.open, region)
	}
	return len(added) > 0, err
}

// readPage leaves page unchanged unless the region has an intact one.
func (t *Table) readPage(region int, page *Page) {
	t.paging <- struct{}{}
	defer func() { <-t.paging }()

	if t.openPages() != nil {
		return
	}

	buf := new([pageSize]byte)
	if _, err := t.pages.ReadAt(buf[:], int64(region)*pageSize); err == nil {
		page.decode(buf, region)
	}
}

// writePage writes a page, or frees its space if it is empty. It returns the file to sync.
func (t *Table) writePage(region int, page *Page) (File, error) {
	t.paging <- struct{}{}
	defer func() { <-t.paging }()

	err := t.openPages()
	if err != nil {
		return nil, err
	}

	off := int64(region) * pageSize
	if *page == (Page{}) {
		err = t.pages.Punch(off, pageSize)
	} else {
		_, err = t.pages.WriteAt(page.encode(region), off)
	}
	if err != nil {
		t.closePages() // it may have been deleted or truncated
	}
	return t.pages, err
}

// openPages opens the file unless it is open. The caller holds paging.
func (t *Table) openPages() error {
	if t.closed {
		return fs.ErrClosed
	}
	if t.pages != nil {
		return nil
	}

	file, err := t.cfg.OpenPages()
	if err == nil {
		t.pages = file
	}
	return err
}

// closePages closes the file if it is open. The caller holds flushing and paging.
func (t *Table) closePages() {
	if t.pages != nil {
		_ = t.pages.Close() // what was not synced is still pending
		t.pages = nil
	}
}
