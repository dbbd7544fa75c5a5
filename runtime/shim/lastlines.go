package shim

import "os"

const (
	// minSearched is the size from which the last lines of a log are searched from its end. That
	// skips the start of a frame, and the count of the earlier lines.
	minSearched = 2 * DefaultLogLimit
	// firstWindow is how much of its end is read first.
	firstWindow = 4 * MaxFrame
)

// findTail returns where to start, in bytes of all files, and how many lines to skip from there, so
// that tail lines remain. A negative tail selects all lines.
func (r *reader) findTail(files []*os.File, tail int64) (start, skip int64, _ error) {
	if tail < 0 {
		return 0, 0, nil
	}

	var total int64
	for _, f := range files {
		total += size(f)
	}

	// The first line of each stream may be incomplete.
	const incomplete = 2
	for window := int64(firstWindow); total >= minSearched && window < total/4; window *= 4 {
		lines, err := r.countLines(files, total-window)
		if err != nil || lines-incomplete >= tail {
			return total - window, lines - tail, err
		}
	}

	lines, err := r.countLines(files, 0)
	return 0, max(lines-tail, 0), err
}

func (r *reader) countLines(files []*os.File, start int64) (int64, error) {
	var counter lineCounter
	count := newAssembler(func(l Line) error { counter.number(l); return nil })
	if err := r.readFrom(files, start, count.add); err != nil {
		return 0, err
	}

	err := count.flush(true)
	return counter.n, err
}

// readFrom passes the frames that begin at or after start to emit. start counts the bytes of all files.
func (r *reader) readFrom(files []*os.File, start int64, emit frameFunc) error {
	r.progress = progress{}
	for _, f := range files {
		end := size(f)
		if start > 0 && start >= end {
			start -= end
			continue
		}

		if start > 0 {
			r.enter(f)
		}
		r.current = cursor{file: f, off: start}
		if err := r.read(&r.current, end, emit); err != nil {
			return err
		}
		start = 0
	}
	return nil
}

// enter records the number of a file whose start is skipped, so that the next file is no gap.
func (r *reader) enter(f *os.File) {
	first := cursor{file: f}
	h, data, err := first.next()
	if err != nil {
		return // the read that follows reports it
	}

	r.progress.pos.Advance(h.Stream, data)
	r.progress.started = true
}

// lineCounter numbers lines from 1 in the order in which they start. A long line arrives in
// fragments, which may be interleaved with the other stream.
type lineCounter struct {
	n    int64
	open [Lost]int64 // indexed by stream-1: number of the unfinished line, or 0
}

// number returns the number of the line to which l belongs.
func (s *lineCounter) number(l Line) int64 {
	open := &s.open[l.Stream-1]
	line := *open
	if line == 0 {
		s.n++
		line = s.n
	}

	*open = 0
	if l.Partial {
		*open = line
	}
	return line
}
