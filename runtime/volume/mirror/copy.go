// Package mirror keeps the copies of a block device identical on several nodes. One copy, the
// primary, serves the device. A flush completes only when every copy that Raft lists as in sync has
// the data on its disk. DESIGN.md describes the protocol.
//
// The package reaches disks, the network and Raft only through its Config, so its tests run the
// real protocol in virtual time.
package mirror

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

const (
	// reopenDelay is how long a copy stays closed after an I/O error. The other copies take over
	// in that time.
	reopenDelay = 5 * time.Second
	// growRetry is how often a copy that lacks space tries to grow again.
	growRetry = 30 * time.Second
)

// Config holds the environment of a Copy.
type Config struct {
	Volume string // the volume's ID
	Node   string // this node's name
	Disk   Disk
	// Pool is the same for all copies on one disk. If it is nil, the copy has its own.
	Pool *Pool
	// Policy may be nil, and must not block.
	Policy func() mirrorstate.RoomPolicy
	// Dial connects to the Copy on a node, and authenticates that node.
	Dial func(ctx context.Context, node string) (net.Conn, error)
	// Propose sends a change to the leader. It returns the current record, whether or not that
	// includes the change. After an error, the change may still be committed.
	Propose func(context.Context, mirrorstate.Proposal) (mirrorstate.Record, error)
	// Lease reports until when, by Now, the Pods that use the Device of an epoch may run. It
	// returns when that limit is enforced. An until of 0 ends the epoch: the Pods must be killed.
	Lease func(epoch uint64, until time.Duration) error
	// Changed is called when the Status may have changed, apart from its counters. It must not
	// block.
	Changed func()
	// SafeResync reports whether a resync may change this copy only while a snapshot keeps its
	// previous state; see mirrorstate.ResyncPrefix. It may be nil, and must not block.
	SafeResync func() bool
	// KeepOverwritten is like SafeResync for a scrub; see mirrorstate.ScrubPrefix.
	KeepOverwritten func() bool
	// Now reads a clock that is never set and keeps running while the host is suspended.
	Now     func() time.Duration
	Limiter Limiter
	Logger  *slog.Logger
}

// A Copy is a node's member of one mirrored volume. Records decide whether it is the primary or a
// mirror.
type Copy struct {
	cfg  Config
	log  *slog.Logger
	wake notify.Signal // makes Run apply the newest record again

	// mu guards the fields below. It is acquired before the mutex of the primary.
	mu      sync.Mutex
	offered mirrorstate.Record // the newest record; it takes effect once it is stored
	image   *image             // nil while the copy is closed
	failure error              // why the copy is closed
	noSpace error              // why the copy has not reserved what it should
	paused  error              // why the copy cannot apply its primary's stream
	lost    []LostSnapshot
	grants  grants

	declined map[string]time.Duration // until when, by snapshot ID; see declineTime

	unreserved     bool          // see SetReserved
	nextFullResync time.Duration // see mayResyncWhileFull

	// At most one of the roles is set. Only Run changes them, so it may read them without mu.
	primary   *primary
	secondary *secondary
	// stateChanged is closed and replaced whenever the image, the errors or the roles change.
	stateChanged chan struct{}
}

// New returns the Copy that is the member of record on cfg.Node. Call Run to start it.
func New(cfg Config, record mirrorstate.Record) *Copy {
	if cfg.Pool == nil {
		cfg.Pool = NewPool()
	}

	return &Copy{
		cfg:          cfg,
		log:          cfg.Logger.With("volume", cfg.Volume),
		wake:         notify.New(),
		offered:      record,
		declined:     map[string]time.Duration{},
		grants:       grants{last: cfg.Now()},
		stateChanged: make(chan struct{}),
	}
}

// Update passes a committed record to the copy. Records may arrive late, twice or out of order.
func (c *Copy) Update(record mirrorstate.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if record.After(c.offered) {
		c.offered = record
		c.wake.Notify()
	}
}

// Status returns the state of the copy.
func (c *Copy) Status() mirrorstate.Status {
	c.mu.Lock()
	defer c.mu.Unlock()

	var full error
	if c.image != nil {
		full = c.image.checkFull()
	}

	status := mirrorstate.Status{ResyncPaused: c.paused != nil, Full: full != nil}
	if err := cmp.Or(c.failure, c.noSpace, c.paused, full); err != nil {
		status.Problem = err.Error()
		status.Failed = c.failure != nil
	}
	if c.image != nil {
		meta := c.image.meta.Load()
		status.Record = meta.Record
		status.Blank = meta.Blank || c.image.isStranded()
		status.Partial = meta.Partial
		status.Restored = meta.Restored
		status.Snapshots = c.describeSnapshots()
		status.Damage = c.image.describeDamage()
		status.Scrubbed = meta.Scrubbed
	}
	if c.primary != nil {
		c.primary.describe(&status)
	}
	return status
}

// Device returns the block device, or nil unless this copy is the primary and is ready for I/O.
func (c *Copy) Device() *Device {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.primary == nil || !c.primary.isReady() {
		return nil
	}
	return &Device{primary: c.primary}
}

// Run runs the copy until ctx is done. Pending I/O then fails.
func (c *Copy) Run(ctx context.Context) {
	for {
		err := c.runUntilFailure(ctx)
		if ctx.Err() != nil {
			return
		}

		if c.Status().Problem != err.Error() {
			c.log.Error("cannot use this node's copy of a mirrored volume", "err", err)
		}
		c.changeState(func() { c.failure = err })

		if !sleep(ctx, reopenDelay) {
			return
		}
	}
}

// changeState calls apply with mu held, and then notifies the waiting connections and the owner.
func (c *Copy) changeState(apply func()) {
	c.mu.Lock()
	apply()
	close(c.stateChanged)
	c.stateChanged = make(chan struct{})
	c.mu.Unlock()

	c.cfg.Changed()
}

// runUntilFailure opens the image and follows the records until an I/O error occurs or ctx is done.
// It never returns nil.
func (c *Copy) runUntilFailure(ctx context.Context) error {
	stopped := ctx

	// An I/O error on the image cancels ctx, and with it the role.
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)

	img, err := c.openImage(fail)
	if err != nil {
		return err
	}
	defer func() { c.closeImage(img, stopped.Err() != nil) }()

	c.cfg.Pool.add(img)
	defer c.cfg.Pool.remove(img)

	stopSharing := c.startSharing(ctx, img)
	defer stopSharing()

	go c.mergeDeleted(ctx.Done(), img) // its calls fail once the image is closed
	go c.watchRoom(ctx, img)

	c.Update(img.meta.Load().Record)
	for ctx.Err() == nil {
		c.mu.Lock()
		record := c.offered
		c.mu.Unlock()

		if err := c.apply(ctx, img, record); err != nil {
			return err
		}

		var retry <-chan time.Time
		if img.size() < record.Size || c.noSpace != nil { // only Run changes noSpace
			retry = time.After(growRetry)
		}
		select {
		case <-ctx.Done():
		case <-c.wake.C():
		case <-retry:
		}
	}
	return context.Cause(ctx)
}

// closeImage ends the role and closes the image. If orderly is true, it first stores the latest sums.
func (c *Copy) closeImage(img *image, orderly bool) {
	c.stopRole()
	c.changeState(func() { c.image = nil })
	img.closeSums(orderly)
	img.close()
}

// apply acts on a record. The order fences the previous primary: its connections end, then the
// record becomes durable, and only then does the new role start.
func (c *Copy) apply(ctx context.Context, img *image, record mirrorstate.Record) error {
	self := record.On(c.cfg.Node).Image
	isMember := self != ""

	if c.roleEndsIn(record, self) {
		c.stopRole()
	}

	if isMember && self != img.meta.Load().Image {
		if err := img.reset(self); err != nil {
			return err
		}
	}

	if record.After(img.meta.Load().Record) {
		if err := c.storeRecord(img, record); err != nil {
			return err
		}
	}

	noSpace := c.adjustReservation(img)
	if isMember && img.size() < record.Size {
		growErr := img.grow(record.Size)
		noSpace = cmp.Or(growErr, noSpace)
		if noSpace != nil && img.size() == 0 {
			return noSpace
		}
	}

	c.changeState(func() {
		c.image = img
		c.failure = nil
		c.noSpace = noSpace
		if isMember {
			c.assumeRole(ctx, record, self)
		}
	})
	return nil
}

// roleEndsIn reports whether the copy has a role that a record ends. self is the ID that the record
// gives this node's image.
func (c *Copy) roleEndsIn(record mirrorstate.Record, self string) bool {
	switch {
	case c.primary != nil:
		return !c.primary.continuesIn(record)
	case c.secondary != nil:
		return !c.secondary.continuesIn(record, self)
	}
	return false
}

// assumeRole starts the role that a durable record gives the copy, or passes the record to the role
// that continues. The caller holds mu.
func (c *Copy) assumeRole(ctx context.Context, record mirrorstate.Record, self string) {
	switch {
	case c.secondary != nil:
		// A secondary needs only the first record of its epoch.
	case c.primary != nil:
		c.primary.update(record)
	case self != record.Primary:
		c.secondary = newSecondary(ctx, c, c.image, record, self)
	case mayLead(c.image, record):
		c.primary = startPrimary(ctx, c, c.image, record)
	}
}

// mayLead reports whether an image can serve as the primary. A Blank or stranded image lacks the
// data of a formatted volume, and a Restored one may lack writes, so the leader must promote a
// mirror instead.
func mayLead(img *image, record mirrorstate.Record) bool {
	if img.isStranded() || img.meta.Load().Restored {
		return false
	}
	return !img.meta.Load().Blank || !record.Formatted
}

// stopRole returns when the current role no longer changes the image or grants leases.
func (c *Copy) stopRole() {
	p := c.primary
	sec := c.secondary
	c.changeState(func() {
		c.primary = nil
		c.secondary = nil
	})

	if p != nil {
		p.cancel(errDeposed)
		<-p.done
	}
	if sec != nil {
		sec.cancel()
		sec.conns.Wait()
		c.setPaused(nil)
	}
}

// setPaused records why the copy cannot apply its primary's stream, or that it can.
func (c *Copy) setPaused(cause error) {
	c.mu.Lock()
	changed := (cause == nil) != (c.paused == nil)
	c.paused = cause
	c.mu.Unlock()

	if changed {
		c.cfg.Changed()
	}
}
