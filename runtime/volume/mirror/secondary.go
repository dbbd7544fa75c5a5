package mirror

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// A secondary is the role of a mirror during one epoch.
type secondary struct {
	copy   *Copy
	image  *image
	record mirrorstate.Record // the first of the epoch
	self   string             // image ID

	ctx    context.Context // done when the role ends
	cancel context.CancelFunc
	conns  sync.WaitGroup // the connections that are being served

	turn lock // held by the data connection that may change the image

	mu      sync.Mutex         // guards abandon
	abandon context.CancelFunc // ends the newest data connection
}

func newSecondary(
	ctx context.Context, c *Copy, img *image, record mirrorstate.Record, self string,
) *secondary {
	ctx, cancel := context.WithCancel(ctx)
	return &secondary{
		copy:   c,
		image:  img,
		record: record,
		self:   self,
		ctx:    ctx,
		cancel: cancel,
		turn:   newLock(),
	}
}

// is reports whether this is the role of the given image in the given epoch.
func (sec *secondary) is(imageID string, generation, epoch uint64) bool {
	return imageID == sec.self && generation == sec.record.Generation && epoch == sec.record.Epoch
}

// continuesIn reports whether a record leaves this role in place. self is the ID that the record
// gives this node's image.
func (sec *secondary) continuesIn(record mirrorstate.Record, self string) bool {
	return sec.is(self, record.Generation, record.Epoch)
}

// grantLeases answers the primary's lease requests.
func (sec *secondary) grantLeases(conn net.Conn) error {
	if err := writeMessage(conn, opWelcome, welcome{}); err != nil {
		return err
	}

	reader := frameReader{src: conn}
	for {
		_ = conn.SetReadDeadline(time.Now().Add(stallTimeout)) // if this fails, so does the read
		f, err := reader.next()
		if err != nil {
			return err
		}
		if f.op != opPing {
			return fmt.Errorf("%w: a frame of type %d on a lease connection", errProtocol, f.op)
		}

		// Record the grant before sending it, so that a promotion of this copy cannot miss it.
		sec.copy.mu.Lock()
		sec.copy.grants.add(sec.record, sec.copy.cfg.Now())
		sec.copy.mu.Unlock()

		if err := writeFrame(conn, sec.image.answerLeaseRequest(f)); err != nil {
			return err
		}
	}
}

// receive serves a data connection. It ends the previous one, and waits until that no longer
// changes the image.
func (sec *secondary) receive(conn net.Conn, hello Hello) error {
	ctx, cancel := context.WithCancel(sec.ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })

	sec.mu.Lock()
	if sec.abandon != nil {
		sec.abandon()
	}
	sec.abandon = cancel
	sec.mu.Unlock()

	// Connections must not pile up behind a disk that hangs.
	if !sec.turn.LockContext(ctx) {
		return ctx.Err()
	}
	defer sec.turn.Unlock()

	if err := sec.resetIfRolledBack(hello); err != nil {
		return err
	}
	if err := sec.image.borrowForResync(hello); err != nil {
		return err
	}
	if err := sec.sendWelcome(conn); err != nil {
		return err
	}

	r := receiver{copy: sec.copy, image: sec.image, size: hello.Size}
	err := r.run(ctx, conn, hello.Stale)
	if errors.Is(err, undo.ErrNoRoom) {
		sec.copy.setPaused(fmt.Errorf("the resync is paused: %w", err))
		if sec.image.isThin() {
			sec.image.setFull()
		}
	}
	return err
}

// resetIfRolledBack makes the image Blank if the primary's Hello shows that this node's disk was
// restored from a snapshot. A Restored image already compares all data.
func (sec *secondary) resetIfRolledBack(hello Hello) error {
	meta := sec.image.meta.Load()
	if meta.Blank || meta.Restored || !isRolledBack(meta.Checkpoint, hello.Checkpoint) {
		return nil
	}

	sec.copy.log.Warn("this node's copy is older than its records claim; comparing all data")
	return sec.image.reset(sec.self)
}

// sendWelcome accepts a data connection, and describes the image for the resync.
func (sec *secondary) sendWelcome(conn net.Conn) error {
	img := sec.image

	img.writing.Lock()
	meta := img.meta.Load()
	dirty := img.dirty.clone()
	img.writing.Unlock()

	answer := welcome{
		Blank:      meta.Blank,
		Checkpoint: meta.Checkpoint,
		SinceScrub: time.Since(meta.Scrubbed),
		Dirty:      dirty,
		Allocated:  img.allocated(),
		Saves:      true,
		Snapshots:  true,
		Packed:     true,
		Transfers:  true,
		Verifies:   true,
	}
	return writeMessage(conn, opWelcome, answer)
}
