package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// trimUnit is the resolution of Device.Trimmable.
const trimUnit = 1 << 20

// A Device is a mirrored block device during one epoch. Its methods may be called concurrently.
// They wait as long as a mirror, the leader or free space is needed, and fail only when the epoch has
// ended. Nothing that depends on the device may then continue. During a revert, I/O is refused.
type Device struct {
	primary *primary
}

// Epoch returns the device's epoch.
func (d *Device) Epoch() uint64 {
	d.primary.mu.Lock()
	defer d.primary.mu.Unlock()

	return d.primary.epoch
}

// Size returns the device's size in bytes, which may increase.
func (d *Device) Size() int64 {
	d.primary.mu.Lock()
	defer d.primary.mu.Unlock()

	return d.primary.size
}

// Done returns a channel that is closed when the epoch has ended.
func (d *Device) Done() <-chan struct{} { return d.primary.ctx.Done() }

// End ends the epoch. If the copy is still the primary, it starts another.
func (d *Device) End(cause error) { d.primary.cancel(cause) }

// Idle reports that no writes are expected for a while, so that the next primary has nothing to
// compare.
func (d *Device) Idle() { d.primary.idle.Notify() }

// SetFormatted asks the leader to record that the device has a file system.
func (d *Device) SetFormatted() {
	d.primary.changeState(func() { d.primary.formatted = true })
}

// SetMounting sets whether the device is being mounted, and has no Pod yet. It may then take a little
// more of a full disk, because the journal can refer to blocks that have never been written.
func (d *Device) SetMounting(mounting bool) {
	if mounting {
		d.primary.image.space.mounting.Store(d.primary)
	} else {
		d.primary.image.space.mounting.CompareAndSwap(d.primary, nil)
	}
}

// checkAccess returns an error unless the device's user may access a range.
func (d *Device) checkAccess(off, n int64) error {
	if d.primary.image.isReverting() {
		return ErrReverting
	}

	size := d.Size()
	negative := off < 0 || n < 0
	if negative || off > size || n > size-off { // off+n could overflow
		return fmt.Errorf("%d bytes at offset %d are outside the device", n, off)
	}
	return nil
}

// ReadAt implements io.ReaderAt.
func (d *Device) ReadAt(p []byte, off int64) (int, error) {
	if err := d.checkAccess(off, int64(len(p))); err != nil {
		return 0, err
	}

	d.primary.served.noteRead(off, int64(len(p)))
	readErr := d.primary.image.read(p, off)
	// Check the epoch after the read: once it has ended, the image may hold another primary's data.
	epochErr := context.Cause(d.primary.ctx)
	if err := errors.Join(readErr, epochErr); err != nil {
		return 0, err
	}
	return len(p), nil
}

// WriteAt implements io.WriterAt. The data is durable after the next Flush.
func (d *Device) WriteAt(p []byte, off int64) (int, error) {
	if err := d.checkAccess(off, int64(len(p))); err != nil {
		return 0, err
	}

	written := 0
	for chunk := range slices.Chunk(p, chunkSize) {
		chg := change{off: off + int64(written), n: int64(len(chunk)), data: chunk}
		if err := d.write(chg); err != nil {
			return written, err
		}
		written += len(chunk)
	}
	return written, nil
}

// Zero fills a range with zeros, which resyncs then skip.
func (d *Device) Zero(off, n int64) error {
	if err := d.checkAccess(off, n); err != nil {
		return err
	}
	if n == 0 {
		return nil
	}

	// Data that moves to an undo file takes its space twice, so a thin image moves little at a time.
	img := d.primary.image
	for img.isThin() && n > regionSize && img.data.Needs(off, n) {
		part := img.data.NextData(off) + regionSize - off
		if part >= n {
			break
		}
		if err := d.write(change{off: off, n: part}); err != nil {
			return err
		}
		off += part
		n -= part
	}
	return d.write(change{off: off, n: n})
}

// A Range is a part of a device, in bytes.
type Range struct {
	Start int64 `json:"start"`
	End   int64 `json:"end"` // exclusive
}

// Trimmable returns the ranges in which no snapshot needs any data. Elsewhere, a trim would use more
// space than it frees. The device cannot skip such trims by itself, because the kernel sends the
// same request to write zeros.
func (d *Device) Trimmable() []Range {
	data := d.primary.image.data
	size := d.Size()

	var ranges []Range
	var start int64
	for next := data.NextData(0); next < size; {
		off := next / trimUnit * trimUnit
		end := min(off+trimUnit, size)
		if data.Needs(off, end-off) {
			if start < off {
				ranges = append(ranges, Range{Start: start, End: off})
			}
			start = end
		}
		next = data.NextData(end)
	}

	if start < size {
		ranges = append(ranges, Range{Start: start, End: size})
	}
	return ranges
}

// write applies a change, and flushes after every maxUnflushed bytes.
func (d *Device) write(chg change) error {
	flushDue, err := d.primary.writeWithRoom(chg)
	if err != nil {
		return err
	}
	if flushDue {
		return d.flushRequired()
	}
	return nil
}

// flushRequired is like Flush, but does not count in the statistics.
func (d *Device) flushRequired() error { return d.primary.flush((*peer).required) }

// Flush returns when all completed writes are durable on every copy that is in sync.
func (d *Device) Flush() error {
	start := time.Now()
	if err := d.flushRequired(); err != nil {
		return err
	}

	d.primary.mu.Lock()
	defer d.primary.mu.Unlock()

	d.primary.flushes++
	d.primary.flushTime += time.Since(start)
	return nil
}
