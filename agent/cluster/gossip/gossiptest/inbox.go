package gossiptest

import (
	"errors"
	"io"
	"os"
	"sync"
	"time"
)

// inbox buffers the data received at one end of a stream.
type inbox struct {
	mu      sync.Mutex
	data    []byte
	err     error // returned after data is drained
	changed chan struct{}
	fatal   bool // return err immediately, discarding data
}

func newInbox() *inbox { return &inbox{changed: make(chan struct{})} }

func isEOF(err error) bool { return errors.Is(err, io.EOF) }

// wake must be called with mu held.
func (i *inbox) wake() {
	close(i.changed)
	i.changed = make(chan struct{})
}

func (i *inbox) put(b []byte) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.err == nil {
		i.data = append(i.data, b...)
		i.wake()
	}
}

// end marks the end of the stream.
func (i *inbox) end() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.err == nil {
		i.err = io.EOF
		i.wake()
	}
}

// fail makes this end fail immediately with err.
func (i *inbox) fail(err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.fatal {
		i.err = err
		i.fatal = true
		i.wake()
	}
}

func (i *inbox) broken() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.fatal {
		return i.err
	}
	return nil
}

// wakeUp wakes blocked readers.
func (i *inbox) wakeUp() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.wake()
}

func (i *inbox) read(b []byte, dl *deadline, frozen func() bool) (int, error) {
	for {
		paused := frozen()
		i.mu.Lock()
		switch {
		case paused && !i.fatal: // wait for the host to be thawed
		case i.fatal:
			defer i.mu.Unlock()
			return 0, i.err
		case len(i.data) > 0:
			defer i.mu.Unlock()
			n := copy(b, i.data)
			i.data = i.data[n:]
			return n, nil
		case i.err != nil:
			defer i.mu.Unlock()
			return 0, i.err
		}
		changed := i.changed
		i.mu.Unlock()
		select {
		case <-changed:
		case <-dl.passed():
			return 0, os.ErrDeadlineExceeded
		}
	}
}

// deadline is a deadline that can be changed while a goroutine waits for it.
type deadline struct {
	mu      sync.Mutex
	timer   *time.Timer
	expired chan struct{} // closed on expiry; nil until first used
	done    bool
}

func (d *deadline) passed() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.expired == nil {
		d.expired = make(chan struct{})
	}
	return d.expired
}

func (d *deadline) set(t time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
	if d.expired == nil || d.done {
		d.expired = make(chan struct{})
		d.done = false
	}
	if t.IsZero() {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(max(time.Until(t), 0), func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.timer == timer && !d.done {
			d.done = true
			close(d.expired)
		}
	})
	d.timer = timer
}
