// Package disk monitors the disks that hold an agent's state and volumes. It uses the results of
// the agent's own writes to detect a disk that is full, read-only, failing, slow or hung. It also
// reserves some disk space, and frees that space when the disk fills up. Callers decide how to
// react to problems.
package disk

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
)

// A Medium is the interface to a disk. All methods except Space may block indefinitely.
type Medium interface {
	// Space returns the free bytes and whether the disk is mounted read-only.
	Space() (free uint64, readOnly bool, err error)
	// Probe writes and syncs a small file.
	Probe() error
	// Touch performs the smallest write that shows whether the disk accepts writes.
	Touch() error
	// Reserve returns the current and desired size of the reserve, in bytes.
	Reserve() (size, want uint64)
	CreateReserve() error
	FreeReserve() error
}

const (
	sampleInterval  = 10 * time.Second // for a healthy disk
	probeInterval   = time.Second      // for an unhealthy disk
	maxWrites       = 64               // writes recorded between samples; the oldest are dropped
	shutdownTimeout = time.Second      // how long shutdown waits for a hung probe
)

// A Disk monitors one disk.
type Disk struct {
	dir           string
	medium        Medium
	log           *slog.Logger
	wakeup        notify.Signal
	needed        func() bool
	touchInterval func() time.Duration
	included      *Disk
	parent        *Disk // the Disk that includes this one

	mu        sync.Mutex
	inFlight  map[*time.Time]struct{} // start times of writes in progress
	completed []Write
	lastWrite time.Time // when the last write finished
	lastTouch time.Time // when the last write or touch finished
	state     State
	problems  map[string]string
	changed   chan struct{}
}

// New returns a monitor for the medium that holds dir. dir is used only in messages.
func New(dir string, medium Medium, log *slog.Logger) *Disk {
	return &Disk{
		dir: dir, medium: medium, log: log.With("component", "disk"),
		wakeup: notify.New(), inFlight: map[*time.Time]struct{}{}, changed: make(chan struct{}),
	}
}

// ProbeWhile enables probes of a healthy disk while needed returns true and nothing has been
// written for sampleInterval. Use it when other nodes depend on the disk. Call ProbeWhile before
// Run.
func (d *Disk) ProbeWhile(needed func() bool) { d.needed = needed }

// TouchEvery touches a healthy disk whenever nothing has been written for the duration that
// interval returns. Use it for disks that other programs write to, because the Disk does not see
// their writes. A touch detects a hung or failing disk, but not a slow one. Call TouchEvery before
// Run.
func (d *Disk) TouchEvery(interval func() time.Duration) { d.touchInterval = interval }

// Include makes d also report the problems of another disk. Call it before Run.
func (d *Disk) Include(other *Disk) {
	d.included = other
	other.parent = d
}

// Write records the start of a write and returns a function to call with its result. If the write
// ran out of space, that function frees the reserve before it returns, so a retry may succeed.
func (d *Disk) Write() (finish func(error)) { return d.begin(Write{}) }

func (d *Disk) begin(w Write) (finish func(error)) {
	start := time.Now()
	d.mu.Lock()
	d.inFlight[&start] = struct{}{}
	d.mu.Unlock()
	alarm := time.AfterFunc(hungThreshold, d.wake)
	return func(err error) {
		alarm.Stop()
		w.Took = time.Since(start)
		w.Err = err
		if size, _ := d.medium.Reserve(); isNoSpace(err) && size > 0 {
			d.freeReserve()
		}
		d.mu.Lock()
		delete(d.inFlight, &start)
		if len(d.completed) == maxWrites {
			d.completed = d.completed[1:]
		}
		d.completed = append(d.completed, w)
		d.lastTouch = time.Now()
		if !w.Touch {
			d.lastWrite = d.lastTouch
		}
		unhealthy := d.state.unhealthy()
		d.mu.Unlock()
		if err != nil || unhealthy || w.Took >= slowThreshold {
			d.wake()
		}
	}
}

// Do calls write and records the result. It retries once if the disk was full.
func (d *Disk) Do(write func() error) error {
	finish := d.Write()
	err := write()
	finish(err)
	if isNoSpace(err) {
		finish = d.Write()
		err = write()
		finish(err)
	}
	return err
}

func (d *Disk) wake() {
	d.wakeup.Notify()
}

func (d *Disk) freeReserve() {
	if err := d.medium.FreeReserve(); err != nil {
		d.log.Error("failed to free the disk reserve", "err", err)
		return
	}
	d.log.Warn("disk is full; freed the reserve so that the agent can continue")
}

// Problems returns a message for each kind of problem that this disk or the included one has. It
// never blocks.
func (d *Disk) Problems() map[string]string {
	d.mu.Lock()
	out := maps.Clone(d.problems)
	d.mu.Unlock()
	if d.included == nil {
		return out
	}
	for kind, msg := range d.included.Problems() {
		if out == nil {
			out = map[string]string{}
		}
		if out[kind] != "" {
			msg = out[kind] + "; " + msg
		}
		out[kind] = msg
	}
	return out
}

// Hung reports whether this disk or the included one has stopped responding.
func (d *Disk) Hung() bool {
	d.mu.Lock()
	hung := d.state.hung
	d.mu.Unlock()
	return hung || d.included != nil && d.included.Hung()
}

// Changed returns a channel that is closed when the result of Problems changes. Call it before
// Problems.
func (d *Disk) Changed() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.changed
}

// broadcast wakes the callers of Changed. The caller must hold mu.
func (d *Disk) broadcast() {
	close(d.changed)
	d.changed = make(chan struct{})
}

// Run monitors the disk until ctx is done.
func (d *Disk) Run(ctx context.Context) error {
	var busy chan struct{} // closed when the running disk operation finishes; nil if there is none
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			d.awaitWork(busy)
			return nil
		case <-d.wakeup:
		case <-busy:
			busy = nil
		case <-timer.C:
		}
		actions, next := d.sample(ctx)
		timer.Reset(next)
		if actions.FreeReserve {
			d.freeReserve()
		}
		if busy == nil && (actions.CreateReserve || actions.Probe || actions.Touch) {
			busy = make(chan struct{})
			go d.work(ctx, actions, busy)
		}
	}
}

// awaitWork waits for the running disk operation, but gives up on a hung disk.
func (d *Disk) awaitWork(busy <-chan struct{}) {
	if busy == nil {
		return
	}
	timer := time.NewTimer(shutdownTimeout)
	defer timer.Stop()
	select {
	case <-busy:
	case <-timer.C:
	}
}

// work performs the disk operations that may hang. Each call lasts at least probeInterval, to limit
// the rate of these operations.
func (d *Disk) work(ctx context.Context, actions Actions, done chan<- struct{}) {
	defer close(done)
	rateLimit := time.NewTimer(probeInterval)
	defer rateLimit.Stop()
	if actions.CreateReserve {
		if err := d.medium.CreateReserve(); err != nil {
			d.log.Debug("failed to create the disk reserve", "err", err)
		}
	}
	if actions.Touch {
		finish := d.begin(Write{Touch: true})
		finish(d.medium.Touch())
	} else {
		finish := d.Write()
		finish(d.medium.Probe())
	}
	select {
	case <-rateLimit.C:
	case <-ctx.Done():
	}
}

// sample updates the disk's state. It returns the actions to take and the delay until the next
// sample.
func (d *Disk) sample(ctx context.Context) (Actions, time.Duration) {
	free, readOnly, err := d.medium.Space()
	if err != nil {
		d.log.DebugContext(ctx, "failed to measure the disk", "err", err)
	}
	sample := Sample{ReadOnly: readOnly, Free: free}
	sample.Reserve, sample.Want = d.medium.Reserve()

	d.mu.Lock()
	defer d.mu.Unlock()
	for start := range d.inFlight {
		sample.Waiting = max(sample.Waiting, time.Since(*start))
	}
	sample.Done = d.completed
	d.completed = nil
	var actions Actions
	d.state, actions = Step(d.state, sample)
	next := sampleInterval
	if sample.Waiting == 0 && !actions.CreateReserve && !actions.Probe {
		actions.Probe = time.Since(d.lastWrite) >= sampleInterval && d.needed != nil && d.needed()
		if !actions.Probe && d.touchInterval != nil {
			actions.Touch, next = d.touchDue()
		}
	}
	if problems := d.state.problems(d.dir); !maps.Equal(problems, d.problems) {
		if len(problems) == 0 {
			d.log.InfoContext(ctx, "disk has recovered")
		} else {
			d.log.WarnContext(ctx, "disk is unhealthy", "why", strings.Join(slices.Sorted(maps.Values(problems)), "; "))
		}
		d.problems = problems
		d.broadcast()
		if d.parent != nil {
			d.parent.mu.Lock()
			d.parent.broadcast()
			d.parent.mu.Unlock()
		}
	}
	if d.state.unhealthy() {
		return actions, probeInterval
	}
	return actions, next
}

// touchDue reports whether a touch is due, and returns the delay until the next sample.
func (d *Disk) touchDue() (now bool, next time.Duration) {
	interval := d.touchInterval()
	if left := interval - time.Since(d.lastTouch); left > 0 {
		return false, min(left, sampleInterval)
	}
	return true, min(interval, sampleInterval)
}
