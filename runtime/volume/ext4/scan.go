package ext4

import "fmt"

const (
	// maxRun is the size of the largest read, and maxGap that of the unneeded blocks that may be
	// between two inodes in it.
	maxRun = 256 << 10
	maxGap = 32 << 10
	// runsAhead is the number of concurrent reads.
	runsAhead = 4
)

// A run is one read from the inode tables.
type run struct {
	first      int     // the index of its first inode in the argument of Scan
	offsets    []int64 // of its inodes on the device; 0 for an inode that has none
	start, end int64   // on the device

	buf  []byte
	done chan error
}

// Scan calls visit for each inode number in turn, with its index. The File is nil unless the inode
// is an intact and ordinary file, and is valid until visit returns. Scan is fast if the numbers ascend.
func (fs *FileSystem) Scan(numbers []uint64, visit func(i int, f *File) error) error {
	var reading []*run // oldest first
	defer func() {
		for _, r := range reading {
			<-r.done //nolint:errcheck // the run is discarded
		}
	}()

	var spare *run
	for next := 0; next < len(numbers) || len(reading) > 0; {
		if next < len(numbers) && len(reading) < runsAhead {
			r, err := fs.startRun(spare, numbers, next)
			if err != nil {
				return err
			}
			spare = nil
			reading = append(reading, r)
			next += len(r.offsets)
			continue
		}

		spare = reading[0]
		reading = reading[1:]
		if err := fs.finishRun(spare, numbers, visit); err != nil {
			return err
		}
	}
	return nil
}

// startRun starts to read at least the inode numbers[first]. It reuses r, which may be nil.
func (fs *FileSystem) startRun(r *run, numbers []uint64, first int) (*run, error) {
	if r == nil {
		r = &run{buf: make([]byte, maxRun), done: make(chan error, 1)}
	}
	*r = run{first: first, offsets: r.offsets[:0], buf: r.buf, done: r.done}

	for _, number := range numbers[first:] {
		offset, err := fs.locate(number)
		if err != nil {
			return nil, err
		}
		if offset != 0 && !r.extend(offset) {
			break
		}
		r.offsets = append(r.offsets, offset)
	}

	go func() { r.done <- readFull(fs.device, r.buf[:r.end-r.start], r.start) }()
	return r, nil
}

// extend makes the run include the block with an offset, unless that is too far away.
func (r *run) extend(offset int64) bool {
	block := offset - offset%BlockSize
	if r.end == 0 {
		r.start = block
		r.end = block
	}
	if block < r.start || block > r.end+maxGap || block >= r.start+maxRun {
		return false
	}

	r.end = max(r.end, block+BlockSize)
	return true
}

// finishRun waits for a run, and visits its inodes.
func (fs *FileSystem) finishRun(r *run, numbers []uint64, visit func(int, *File) error) error {
	if err := <-r.done; err != nil {
		return fmt.Errorf("read inode %d: %w", numbers[r.first], err)
	}

	var file File
	inode := make([]byte, inodeSize)
	for i, offset := range r.offsets {
		var found *File
		if offset != 0 {
			copy(inode, r.buf[offset-r.start:]) // a hard link needs it again
			if fs.parse(&file, numbers[r.first+i], inode) {
				found = &file
			}
		}

		if err := visit(r.first+i, found); err != nil {
			return err
		}
	}
	return nil
}
