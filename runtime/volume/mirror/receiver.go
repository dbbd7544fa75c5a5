package mirror

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"net"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const (
	// progressInterval is the number of bytes after which a mirror reports that it is making
	// progress.
	progressInterval = 256 << 10
	// receiveBuffer is the number of bytes that a mirror reads ahead from a stream.
	receiveBuffer = 32 << 10
)

// A receiver is a mirror's end of a data connection. Only one goroutine uses it.
type receiver struct {
	copy  *Copy
	image *image
	size  int64 // of the primary's device; the image may be larger

	synced     bool // the resync on this connection is complete
	hasWritten bool // a write has been applied on this connection
	unreported int  // bytes written since the last opProgress or opFlushed

	scrubSnapshot string // the ID of the latest that was taken on this connection
}

// run applies the primary's stream, strictly in order. stale is that of the Hello.
func (r *receiver) run(ctx context.Context, conn net.Conn, stale bool) error {
	// Take the snapshot even if this resync changes nothing. Another volume of the group may have
	// to return to its own, and this one must then return to the same time.
	if stale && r.copy.safeResyncEnabled() {
		if err := r.markPartial(); err != nil {
			return err
		}
	}

	reader := frameReader{src: bufio.NewReaderSize(conn, receiveBuffer)}
	for ctx.Err() == nil {
		f, err := reader.next()
		if err != nil {
			return err
		}

		reply, err := r.handle(f)
		if err != nil {
			return err
		}
		if reply.op == opNone {
			continue
		}

		if err := writeFrame(conn, reply); err != nil {
			return err
		}
	}
	return nil
}

// handle applies a frame and returns the reply. Its op is opNone if there is no reply.
func (r *receiver) handle(f frame) (frame, error) {
	switch f.op {
	case opWrite, opZero:
		return r.handleWrite(f)
	case opFlush:
		return r.handleFlush(f)
	case opPing:
		return frame{op: opPong}, nil
	case opSum:
		return r.handleSum(f)
	case opSettle:
		err := r.handleSettle(f)
		return frame{}, err
	case opSettlePacked:
		err := r.handleSettlePacked(f)
		return frame{}, err
	case opCut:
		err := r.handleCut(f)
		return frame{}, err
	case opSave:
		return r.handleSave(f)
	case opMark:
		err := r.handleMark(f)
		return frame{}, err
	case opList:
		return r.handleList()
	case opKeep:
		return r.handleKeep(), nil
	case opFetch:
		return r.handleFetch(f)
	case opRepair:
		err := r.handleRepair(f)
		return frame{}, err
	case opAdopt:
		err := r.handleAdopt(f)
		return frame{}, err
	case opDamaged:
		return r.handleDamaged(f)
	case opSuspects:
		return frame{op: opSuspected, data: r.image.regionsToCheck(r.size).pack()}, nil
	default:
		return frame{}, fmt.Errorf("%w: a frame of type %d", errProtocol, f.op)
	}
}

func (r *receiver) handleWrite(f frame) (frame, error) {
	chg, err := f.change(r.size)
	if err != nil {
		return frame{}, err
	}

	if !r.synced {
		if err := r.markPartial(); err != nil {
			return frame{}, err
		}
	}

	if err := r.write(chg); err != nil {
		return frame{}, err
	}

	if !r.hasWritten {
		r.hasWritten = true
		r.copy.setPaused(nil)
	}

	r.unreported += len(f.data)
	if r.unreported < progressInterval {
		return frame{}, nil
	}
	r.unreported = 0
	return frame{op: opProgress}, nil
}

// write applies a change. A mirror does not wait for room, because the primary would wait with it.
func (r *receiver) write(chg change) error {
	r.image.writing.Lock()
	defer r.image.writing.Unlock()

	if err := r.image.allocate(chg); err != nil {
		return err
	}
	return r.image.write(chg)
}

// markPartial durably records that the image is changing before its resync is complete.
func (r *receiver) markPartial() error {
	if r.image.meta.Load().Partial {
		return nil
	}

	r.image.writing.Lock() // the snapshot must not be deleted before Partial pins it
	defer r.image.writing.Unlock()

	if err := r.takeResyncSnapshot(); err != nil {
		return err
	}

	if err := r.image.saveMeta(func(next *Meta) { next.Partial = true }); err != nil {
		return err
	}
	r.copy.cfg.Changed()
	return nil
}

// takeResyncSnapshot keeps the image's present state, if that is worth keeping. That of an earlier
// resync stays, because the other volumes of a group may still have theirs. The caller holds the
// image's writing lock.
func (r *receiver) takeResyncSnapshot() error {
	img := r.image

	unusable := img.meta.Load().Blank || img.isReverting()
	if unusable || img.hasResyncSnapshot() || !r.copy.safeResyncEnabled() {
		return nil
	}

	id := mirrorstate.ResyncPrefix + rand.Text()
	return img.takeSnapshot(undo.Info{ID: id, Time: time.Now(), Size: img.size()})
}

func (r *receiver) handleFlush(f frame) (frame, error) {
	r.unreported = 0
	if err := r.image.sync(); err != nil {
		return frame{}, err
	}
	return flushedFrame(f.sequence()), nil
}

func (r *receiver) handleSum(f frame) (frame, error) {
	region := f.region()
	if region >= uint64(regions(r.size)) {
		return frame{}, fmt.Errorf("%w: region %d is outside the volume", errProtocol, region)
	}

	v, err := r.image.survey(int(region), r.size, f.has(sumScrub))
	if err != nil {
		return frame{}, err
	}
	if f.has(sumScrub) {
		r.image.noteScrubbed(int(region))
	}

	var answer any = &v.Blocks
	if f.has(sumSurvey) {
		answer = v
	}
	data, err := binary.Append(nil, binary.BigEndian, answer)

	reply := frame{op: opSums, data: data}
	if r.image.isThin() {
		reply.a = uint64(r.image.nextRegionWithData(int(region)))
	}
	return reply, err
}

func (r *receiver) handleSettlePacked(f frame) error {
	keep, ok := unpackBitmap(f.data, r.size)
	if !ok {
		return fmt.Errorf("%w: a packed bitmap does not match the volume", errProtocol)
	}

	f.data = keep
	return r.handleSettle(f)
}

func (r *receiver) handleSettle(f frame) error {
	keep := bitmap(f.data)
	stage := f.stage()
	if len(keep) != bitmapLen(r.size) || stage > stageScrubbed {
		return fmt.Errorf("%w: a bitmap of %d bytes in stage %d", errProtocol, len(keep), stage)
	}

	// A region's data must be durable before its bit is cleared.
	if err := r.image.sync(); err != nil {
		return err
	}

	r.keepRegionsBeyondDevice(keep)
	r.image.writing.Lock()
	err := r.image.settle(keep)
	r.image.writing.Unlock()
	if err != nil {
		return err
	}

	if stage == stageResyncing {
		return nil
	}
	r.synced = true
	r.image.space.full.Store(false) // the resync has found room for everything
	r.copy.setPaused(nil)

	return r.markSynced(f.checkpoint(), stage == stageScrubbed)
}

// keepRegionsBeyondDevice adds the regions to keep that the primary's device does not cover in
// full. There are such regions if this copy has grown before the primary.
func (r *receiver) keepRegionsBeyondDevice(keep bitmap) {
	imageSize := r.image.size()
	if imageSize <= r.size {
		return
	}

	first := int(r.size / regionSize)
	end := min(keep.capacity(), regions(imageSize))
	for region := first; region < end; region++ {
		keep.set(region)
	}
}

// markSynced durably records that the image has all data as of a checkpoint.
func (r *receiver) markSynced(checkpoint uint64, scrubbed bool) error {
	meta := r.image.meta.Load()
	upToDate := !meta.Blank && !meta.Partial && !meta.Restored && meta.Checkpoint == checkpoint
	if upToDate && !scrubbed {
		return nil
	}

	err := r.image.saveMeta(func(next *Meta) {
		if next.Blank || scrubbed { // the resync of a Blank image compares all data
			next.Scrubbed = time.Now()
		}
		next.Blank = false
		next.Partial = false
		next.Restored = false
		next.Checkpoint = checkpoint
	})
	r.copy.cfg.Changed()
	return err
}
