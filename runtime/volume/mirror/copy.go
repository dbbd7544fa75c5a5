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
	"errors"
	"log/slog"
	"math"
	"net"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/mirrorstate"
	"github.com/skein-dev/skein/internal/notify"
)

const (
	renewInterval = 250 * time.Millisecond
	// leaseDuration is how long a lease lasts, from the request. leaseWait is how long its grantor
	// waits, from the grant. The difference allows for clock drift and for freezing the Pods.
	leaseDuration = 2 * time.Second
	leaseWait     = 2200 * time.Millisecond
	// lostTimeout is how long a mirror may leave a lease request unanswered and stay in sync.
	lostTimeout = time.Second
	// stallTimeout is how long flushes wait for a mirror that answers but makes no progress, or
	// that is still being compared after a reconnect.
	stallTimeout     = 5 * time.Second
	handshakeTimeout = 30 * time.Second
	// reopenDelay is how long a copy stays closed after an I/O error. The other copies take over
	// in that time.
	reopenDelay = 5 * time.Second
	// growRetry is how often a copy that lacks space tries to grow again.
	growRetry = 30 * time.Second
)

// Forever is the end of the lease of a primary that has no mirror in sync.
const Forever = time.Duration(math.MaxInt64 / 2)

// Config holds the environment of a Copy.
type Config struct {
	Volume string // the volume's ID
	Node   string // this node's name
	Disk   Disk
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
	wake notify.Signal

	mu      sync.Mutex
	offered mirrorstate.Record // the newest record; it takes effect once it is stored
	image   *image             // nil while the copy is closed
	failure error              // why the copy is closed
	noSpace error              // why the copy is smaller than the volume
	// At most one of the roles is set. roleChanged is closed and replaced when they change.
	primary     *primary
	secondary   *secondary
	roleChanged chan struct{}
	grants      grants
}

// New returns the Copy that is the member of record on cfg.Node. Call Run to start it.
func New(cfg Config, record mirrorstate.Record) *Copy {
	return &Copy{
		cfg: cfg, log: cfg.Logger.With("volume", cfg.Volume), wake: notify.New(),
		offered: record, roleChanged: make(chan struct{}), grants: grants{last: cfg.Now()},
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
func (c *Copy) Status() (s mirrorstate.Status) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := cmp.Or(c.failure, c.noSpace); err != nil {
		s.Problem = err.Error()
		s.Failed = c.failure != nil
	}
	if c.image != nil {
		meta := c.image.meta.Load()
		s.Record = meta.Record
		s.Blank = meta.Blank
		s.Partial = meta.Partial
	}
	if c.primary != nil {
		c.primary.describe(&s)
	}
	return s
}

// Device returns the block device, or nil unless this copy is the primary and is ready for I/O.
func (c *Copy) Device() *Device {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.primary == nil || !c.primary.isReady() {
		return nil
	}
	return &Device{c.primary}
}

// Run runs the copy until ctx is done. Pending I/O then fails.
func (c *Copy) Run(ctx context.Context) {
	for {
		err := c.open(ctx)
		if ctx.Err() != nil {
			return
		}
		if c.Status().Problem != err.Error() {
			c.log.Error("cannot use this node's copy of a mirrored volume", "err", err)
		}
		c.change(func() { c.failure = err })
		if !sleep(ctx, reopenDelay) {
			return
		}
	}
}

func (c *Copy) change(apply func()) {
	c.mu.Lock()
	apply()
	close(c.roleChanged)
	c.roleChanged = make(chan struct{})
	c.mu.Unlock()
	c.cfg.Changed()
}

// open opens the image and follows the records until an I/O error occurs.
func (c *Copy) open(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	img, err := openImage(c.cfg.Disk, fail)
	if err != nil {
		return err
	}
	c.Update(img.meta.Load().Record)
	defer func() {
		c.stopRole()
		c.change(func() { c.image = nil })
		img.close()
	}()
	for ctx.Err() == nil {
		c.mu.Lock()
		record := c.offered
		c.mu.Unlock()
		if err := c.apply(ctx, img, record); err != nil {
			return err
		}
		var retry <-chan time.Time
		if img.size() < record.Size {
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

// apply acts on a record. The order fences the previous primary: its connections end, then the
// record becomes durable, and only then does the new role start.
func (c *Copy) apply(ctx context.Context, img *image, record mirrorstate.Record) error {
	self := record.On(c.cfg.Node).Image
	if c.primary != nil && !c.primary.continuesIn(record) || c.secondary != nil && !c.secondary.continuesIn(record, self) {
		c.stopRole()
	}
	if self != "" && self != img.meta.Load().Image {
		if err := img.reset(self); err != nil {
			return err
		}
	}
	if record.After(img.meta.Load().Record) {
		if err := img.saveMeta(func(next *Meta) { next.Record = record }); err != nil {
			return err
		}
	}
	var noSpace error
	if self != "" && img.size() < record.Size {
		noSpace = img.grow(record.Size)
		if noSpace != nil && img.size() == 0 {
			return noSpace
		}
	}
	c.change(func() {
		c.image = img
		c.failure = nil
		c.noSpace = noSpace
		switch {
		case self == "" || c.secondary != nil:
		case c.primary != nil:
			c.primary.update(record)
		case self != record.Primary:
			c.secondary = newSecondary(ctx, c, img, record, self)
		case !img.meta.Load().Blank || !record.Formatted: // otherwise the leader must promote a mirror
			c.primary = startPrimary(ctx, c, img, record)
		}
	})
	return nil
}

// stopRole returns when the current role no longer changes the image or grants leases.
func (c *Copy) stopRole() {
	p := c.primary
	s := c.secondary
	c.change(func() {
		c.primary = nil
		c.secondary = nil
	})
	if p != nil {
		p.cancel(errDeposed)
		<-p.done
	}
	if s != nil {
		s.cancel()
		s.conns.Wait()
	}
}

// recordDelay is how long a connection waits for the record that its Hello refers to.
const recordDelay = 2 * time.Second

// Serve handles a connection from another node until it ends, and closes it. The caller has
// authenticated that node and read the Hello.
func (c *Copy) Serve(conn net.Conn, node string, h Hello) error {
	defer conn.Close()
	s, answer := c.admit(node, h)
	if s == nil {
		return errors.Join(errors.New(answer.Refusal), writeMessage(conn, opWelcome, answer))
	}
	defer s.conns.Done()
	defer context.AfterFunc(s.ctx, func() { _ = conn.Close() })()
	if h.Lease {
		return s.grantLeases(conn)
	}
	return s.receive(conn, h)
}

// admit returns the role that serves a connection, or the reason for refusing it.
func (c *Copy) admit(node string, h Hello) (*secondary, welcome) {
	timeout := time.NewTimer(recordDelay)
	defer timeout.Stop()
	for {
		c.mu.Lock()
		s := c.secondary
		changed := c.roleChanged
		answer := welcome{}
		switch order := cmp.Or(cmp.Compare(h.Generation, c.offered.Generation), cmp.Compare(h.Epoch, c.offered.Epoch)); {
		case h.Version != version:
			answer.Refusal = "the nodes use incompatible versions of the protocol"
		case h.Volume != c.cfg.Volume:
			answer.Refusal = "this is another volume"
		case order < 0:
			// A recovered cluster carries its epoch over, and its primary gets that record soon.
			answer.Refusal = "the volume has a later epoch"
			answer.Deposed = h.Generation == c.offered.Generation
			changed = nil
		case c.failure != nil:
			answer.Refusal = c.failure.Error()
			changed = nil
		case s == nil || h.Generation != s.record.Generation || h.Epoch != s.record.Epoch || h.To != s.self:
			answer.Refusal = "the node is not a mirror in this epoch"
		case h.From != s.record.Primary || node != s.record.PrimaryNode():
			answer.Refusal = "the sender is not the primary"
		case !h.Lease && (h.Size <= 0 || h.Size > s.image.size()):
			answer.Refusal = cmp.Or(c.noSpace, errors.New("the copy has a different size")).Error()
		default:
			s.conns.Add(1)
			c.mu.Unlock()
			return s, answer
		}
		c.mu.Unlock()
		if changed == nil {
			return nil, answer
		}
		select {
		case <-changed:
		case <-timeout.C:
			return nil, answer
		}
	}
}

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
