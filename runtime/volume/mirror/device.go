package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// maxUnflushed limits the data that is written without a flush. It bounds the time that a mirror
// needs for one flush, and the dirty pages on each node.
const maxUnflushed = 32 << 20

// A Device is a mirrored block device during one epoch. Its methods may be called concurrently.
// They wait as long as a mirror or the leader is needed, and fail only when the epoch has ended.
// Nothing that depends on the device may then continue.
type Device struct{ p *primary }

// Epoch returns the device's epoch.
func (d *Device) Epoch() uint64 {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	return d.p.epoch
}

// Size returns the device's size in bytes, which may increase.
func (d *Device) Size() int64 {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	return d.p.size
}

// Done returns a channel that is closed when the epoch has ended.
func (d *Device) Done() <-chan struct{} { return d.p.ctx.Done() }

// End ends the epoch. If the copy is still the primary, it starts another.
func (d *Device) End(cause error) { d.p.cancel(cause) }

// Idle reports that no writes are expected for a while, so that the next primary has nothing to
// compare.
func (d *Device) Idle() { d.p.idle.Notify() }

// SetFormatted asks the leader to record that the device has a file system.
func (d *Device) SetFormatted() { d.p.change(func() { d.p.formatted = true }) }

func (d *Device) checkRange(off, n int64) error {
	if size := d.Size(); off < 0 || n < 0 || off > size || n > size-off {
		return fmt.Errorf("%d bytes at offset %d are outside the device", n, off)
	}
	return nil
}

// ReadAt implements io.ReaderAt.
func (d *Device) ReadAt(p []byte, off int64) (int, error) {
	if err := d.checkRange(off, int64(len(p))); err != nil {
		return 0, err
	}
	// After the epoch, the image may already hold another primary's data.
	if err := errors.Join(d.p.image.read(p, off), context.Cause(d.p.ctx)); err != nil {
		return 0, err
	}
	return len(p), nil
}

// WriteAt implements io.WriterAt. The data is durable after the next Flush.
func (d *Device) WriteAt(p []byte, off int64) (n int, err error) {
	if err := d.checkRange(off, int64(len(p))); err != nil {
		return 0, err
	}
	for chunk := range slices.Chunk(p, chunkSize) {
		if err := d.write(change{off + int64(n), int64(len(chunk)), chunk}); err != nil {
			return n, err
		}
		n += len(chunk)
	}
	return n, nil
}

// Zero fills a range with zeros, which resyncs then skip.
func (d *Device) Zero(off, n int64) error {
	if err := d.checkRange(off, n); err != nil || n == 0 {
		return err
	}
	return d.write(change{off: off, n: n})
}

func (d *Device) write(c change) error {
	due, err := d.p.write(c)
	if err == nil && due {
		err = d.p.flush((*peer).required)
	}
	return err
}

// Flush returns when all completed writes are durable on every copy that is in sync.
func (d *Device) Flush() error {
	start := time.Now()
	if err := d.p.flush((*peer).required); err != nil {
		return err
	}
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	d.p.flushes++
	d.p.flushTime += time.Since(start)
	return nil
}

// write applies a change to the image and to all streams, in the same order. It reports whether
// maxUnflushed is exceeded.
func (p *primary) write(c change) (flushDue bool, err error) {
	p.image.writing.Lock()
	defer p.image.writing.Unlock()
	if err := context.Cause(p.ctx); err != nil {
		return false, err
	}
	p.recent = p.recent.grown(c.off + c.n)
	for region, last := span(c.off, c.n); region <= last; region++ {
		p.recent.set(region)
	}
	p.mu.Lock()
	for _, m := range slices.Clone(p.peers) { // send releases the mutex
		if s := m.stream; s != nil {
			s.touch(c)
			s.send(c.frame())
		}
	}
	p.mu.Unlock()
	if err := p.image.write(c); err != nil {
		return false, err
	}
	p.mu.Lock()
	p.written++
	p.mu.Unlock()
	p.unflushed += int64(len(c.data))
	if p.unflushed < maxUnflushed {
		return false, nil
	}
	p.unflushed = 0
	return true, nil
}

// flush waits until all completed writes are durable on this node, and on each mirror for as long as
// wait returns true for it. Concurrent flushes share their syncs.
func (p *primary) flush(wait func(*peer) bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	target := p.written
	for _, m := range p.peers {
		if m.stream != nil {
			m.stream.requestFlush()
		}
	}
	for p.ctx.Err() == nil {
		switch {
		case p.synced < target && !p.syncing:
			p.syncImage()
		case p.synced < target || slices.ContainsFunc(p.peers, func(m *peer) bool { return m.flushed < target && wait(m) }):
			p.progress.Wait()
		default:
			return nil
		}
	}
	return context.Cause(p.ctx)
}

// syncImage syncs the local image. It releases the mutex meanwhile. An error ends the role.
func (p *primary) syncImage() {
	written := p.written
	p.syncing = true
	p.mu.Unlock()
	err := p.image.sync()
	p.mu.Lock()
	p.syncing = false
	if err == nil {
		p.synced = written
	}
	p.progress.Broadcast()
}
