package mirror

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"
)

var errProtocol = errors.New("protocol error")

// An op is the type of a frame. The comments give the meaning of the frame's fields.
type op byte

// opNone is never sent. A frame with this op stands for no frame.
const opNone op = 0

// From the primary to a mirror.
const (
	opHello  op = iota + 1 // data: a Hello
	opWrite                // a: offset; data
	opZero                 // a: offset; b: length
	opFlush                // a: sequence number
	opSum                  // a: region; b: flags
	opPing                 // on a lease connection, this requests a lease
	opSettle               // a: checkpoint; b: stage; data: the regions that stay dirty

	// These are sent only to a mirror whose welcome has Snapshots.
	opCut  // data: an undo.Info
	opMark // data: the new Meta.Reverting
	opKeep // a scrub is about to overwrite blocks of one region

	opSettlePacked // like opSettle, with a packed bitmap

	// These are sent only to a mirror whose welcome has Transfers.
	opList // requests the mirror's inventory
	opStep // on a transfer's connection; a: a step; data: its argument
)

// opSave announces the next batch of a revert, if the mirror's welcome has Saves. Its data has the
// offset of each block.
const opSave op = 32

// The blocks of these frames are those of package sums.
const (
	opFetch    op = iota + 33 // data: the offset of each block
	opRepair                  // data: the offset and the content of each block
	opAdopt                   // a: region; data: the sums of the blocks in which both copies agree
	opDamaged                 // a: offset; b: the sum that the block should have; data: the primary's content
	opSuspects                // requests the regions that lack sums or have damage
)

// The flags of opSum.
const (
	sumSurvey = 1 << iota // requests a whole survey
	sumScrub              // the data must come from the disk
)

// From a mirror to the primary.
const (
	opWelcome    op = iota + 64 // data: a welcome
	opFlushed                   // a: sequence number
	opSums                      // data: a survey, or only its Blocks; a: see nextRegion
	opPong                      // everything before the ping has been applied
	opProgress                  // sent during a long run of writes
	opKept                      // data: why the scrub must not overwrite the blocks; empty if it may
	opListed                    // data: an inventory
	opStepDone                  // data: the result
	opStepFailed                // data: the cause
	opFetched                   // data: the content of each block
	opSuspected                 // data: a packed bitmap
)

// isRequest reports whether a mirror answers each such frame of a stream.
func (o op) isRequest() bool {
	switch o {
	case opFlush, opSum, opPing, opKeep, opList, opFetch, opSuspects:
		return true
	default:
		return false
	}
}

// The stages of opSettle.
const (
	stageResyncing = iota
	stageSynced    // the mirror has all data
	stageScrubbed  // like stageSynced, and all data has been compared
)

// A frame is one message. On the wire, it is a header followed by the data.
type frame struct {
	op op
	// The meaning of a and b depends on op. Use the constructors and accessors below.
	a, b uint64
	data []byte
}

// The layout of a frame's header. Numbers are big-endian.
const (
	headerOp     = 0            // 1 byte
	headerA      = headerOp + 1 // 8 bytes
	headerB      = headerA + 8  // 8 bytes
	headerLength = headerB + 8  // 4 bytes: the length of the data
	headerSize   = headerLength + 4
)

// maxData limits the data of a frame. It is enough for the bitmaps of the largest volume.
const maxData = 2 << 20

func flushFrame(sequence uint64) frame { return frame{op: opFlush, a: sequence} }

func flushedFrame(sequence uint64) frame { return frame{op: opFlushed, a: sequence} }

func sumFrame(region int, flags uint64) frame { return frame{op: opSum, a: uint64(region), b: flags} }

func settleFrame(checkpoint, stage uint64, keep bitmap) frame {
	return frame{op: opSettlePacked, a: checkpoint, b: stage, data: keep.pack()}
}

func stepFrame(kind step, argument []byte) frame {
	return frame{op: opStep, a: uint64(kind), data: argument}
}

// step returns the step of an opStep.
func (f frame) step() step { return step(f.a) }

// sequence returns the sequence number of an opFlush or opFlushed.
func (f frame) sequence() uint64 { return f.a }

// region returns the region of an opSum or opAdopt.
func (f frame) region() uint64 { return f.a }

// has reports whether an opSum has a flag.
func (f frame) has(flag uint64) bool { return f.b&flag != 0 }

// nextRegion returns the first region after that of an opSums in which the mirror may have data, or 0
// if that is unknown.
func (f frame) nextRegion() uint64 { return f.a }

// checkpoint returns the checkpoint number of an opSettle.
func (f frame) checkpoint() uint64 { return f.a }

// stage returns the stage of an opSettle.
func (f frame) stage() uint64 { return f.b }

// frame returns the opWrite or opZero for a change.
func (chg change) frame() frame {
	if chg.data == nil {
		return frame{op: opZero, a: uint64(chg.off), b: uint64(chg.n)}
	}
	return frame{op: opWrite, a: uint64(chg.off), data: chg.data}
}

// change returns the change in an opWrite or opZero for a volume of the given size.
func (f frame) change(size int64) (change, error) {
	off := f.a
	n := f.b
	var data []byte
	if f.op == opWrite {
		n = uint64(len(f.data))
		data = f.data
	}

	// off+n could overflow.
	fits := off <= uint64(size) && n <= uint64(size)-off
	if n == 0 || !fits {
		return change{}, fmt.Errorf("%w: %d bytes at offset %d are outside the volume",
			errProtocol, n, off)
	}
	return change{off: int64(off), n: int64(n), data: data}, nil
}

// append appends the encoded frame to buf.
func (f frame) append(buf []byte) []byte { return append(f.appendHeader(buf), f.data...) }

func (f frame) appendHeader(buf []byte) []byte {
	buf = append(buf, byte(f.op))
	buf = binary.BigEndian.AppendUint64(buf, f.a)
	buf = binary.BigEndian.AppendUint64(buf, f.b)
	return binary.BigEndian.AppendUint32(buf, uint32(len(f.data)))
}

// writeFrame sends one frame.
func writeFrame(conn net.Conn, f frame) error { return writeFrameWithin(conn, f, stallTimeout) }

func writeFrameWithin(conn net.Conn, f frame, timeout time.Duration) error {
	_ = conn.SetWriteDeadline(time.Now().Add(timeout)) // if this fails, so does the write
	_, err := conn.Write(f.append(nil))
	return err
}

// A frameReader reads frames. The data of a frame is valid until the next one is read.
type frameReader struct {
	src    io.Reader
	header [headerSize]byte
	buf    []byte
}

func (r *frameReader) next() (frame, error) {
	if _, err := io.ReadFull(r.src, r.header[:]); err != nil {
		return frame{}, err
	}

	f := frame{
		op: op(r.header[headerOp]),
		a:  binary.BigEndian.Uint64(r.header[headerA:]),
		b:  binary.BigEndian.Uint64(r.header[headerB:]),
	}
	length := binary.BigEndian.Uint32(r.header[headerLength:])
	if length > maxData {
		return f, fmt.Errorf("%w: a frame of %d bytes", errProtocol, length)
	}

	r.buf = slices.Grow(r.buf[:0], int(length))
	f.data = r.buf[:length]
	_, err := io.ReadFull(r.src, f.data)
	return f, err
}
