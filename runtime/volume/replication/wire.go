package replication

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// What goes over the connection are frames: a kind, a length in four bytes, and a body.
// DESIGN.md has their order.
const (
	frameHello    byte = 'h' // greeting, JSON
	frameWelcome  byte = 'w' // welcome, JSON
	frameIndex    byte = 'i' // entries of what the receiver has, compressed; the last one is empty
	frameRecords  byte = 'r' // content of files, compressed
	frameChanges  byte = 'c' // entries that are new or not as they were, and names that went; compressed
	frameEnd      byte = 'e' // ending, JSON
	frameAlive    byte = 'k' // the receiver is at work, at any time
	frameAnswer   byte = 'a' // answer, JSON: the last
	mostFrame          = 16 << 20
	frameSize          = 1 << 20 // about, before it is compressed
	protocolBuild      = 1       // raised when an older build would misread what is sent
)

// A greeting is what who sends begins with.
type greeting struct {
	Protocol   int    `json:"protocol"`
	ID         string `json:"id"`
	Generation int64  `json:"generation"`
	Index      digest `json:"index"` // of the index that the sender has of the volume
	// Awaits says that the volume is read once its Pods have ended, and that they wait for the copy: what
	// the receiver has is looked at before.
	Awaits bool `json:"awaits,omitempty"`
	// Commit is set if the volume is one of several in a group. Builds of format 11 ignore it and
	// commit each volume separately.
	Commit *commitRef `json:"commit,omitempty"`
}

// A welcome answers it. Unless both have the same index that of the receiver follows.
type welcome struct {
	Same bool `json:"same"`
}

// An ending is the last of what is sent.
type ending struct {
	Copy  Copy   `json:"copy"`  // its Number is the receiver's
	Base  digest `json:"base"`  // of the index that was changed
	Index digest `json:"index"` // of what it became
	Sum   digest `json:"sum"`   // SHA-256 of all frames between welcome and ending
}

func (d digest) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, d[:]), nil }

func (d *digest) UnmarshalText(b []byte) error {
	if len(b) != hex.EncodedLen(len(d)) {
		return errMalformed
	}
	_, err := hex.Decode(d[:], b)
	return err
}

var errForeign = errors.New("what comes over the connection is no copy of a volume")

func readFrame(in io.Reader) (kind byte, body []byte, err error) {
	var head [5]byte
	if _, err := io.ReadFull(in, head[:]); err != nil {
		return 0, nil, err
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > mostFrame {
		return 0, nil, errForeign
	}
	body = make([]byte, n)
	if _, err := io.ReadFull(in, body); err != nil {
		return 0, nil, fmt.Errorf("%w: %w", io.ErrUnexpectedEOF, err)
	}
	return head[0], body, nil
}

// An inbox has the frames that the other side sends. It is read by a goroutine of its own: not
// every connection that is closed here stops waiting for the other side.
type inbox <-chan received

type received struct {
	kind byte
	body []byte
	err  error // the last
}

// listen reads frames until that fails, or the first one after over is closed.
func listen(conn io.Reader, over <-chan struct{}) inbox {
	frames := make(chan received)
	go func() {
		defer close(frames)
		for in := bufio.NewReaderSize(conn, 64<<10); ; {
			var f received
			if f.kind, f.body, f.err = readFrame(in); f.err != nil {
				f.err = fmt.Errorf("the other node has closed the connection: %w", f.err)
			}
			select {
			case frames <- f:
			case <-over:
				return
			}
			if f.err != nil {
				return
			}
		}
	}()
	return frames
}

// next waits for the next frame.
func (in inbox) next(ctx context.Context) (kind byte, body []byte, err error) {
	select {
	case f, more := <-in:
		if !more {
			return 0, nil, io.ErrUnexpectedEOF // it was told before
		}
		return f.kind, f.body, f.err
	case <-ctx.Done():
		return 0, nil, context.Cause(ctx)
	}
}

// frame makes a frame, with its head.
func frame(kind byte, body []byte) []byte {
	out := make([]byte, 0, 5+len(body))
	out = binary.BigEndian.AppendUint32(append(out, kind), uint32(len(body))) //nolint:gosec // below mostFrame
	return append(out, body...)
}

func frameJSON(kind byte, value any) []byte {
	body, err := json.Marshal(value)
	if err != nil {
		panic(err) // our own types
	}
	return frame(kind, body)
}

// The compressors are shared, as each one takes some memory.
var (
	encoder = sync.OnceValue(func() *zstd.Encoder {
		e, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true))
		if err != nil {
			panic(err) // options of ours
		}
		return e
	})
	decoder = sync.OnceValue(func() *zstd.Decoder {
		d, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(4*mostFrame), zstd.WithDecoderLowmem(true))
		if err != nil {
			panic(err) // options of ours
		}
		return d
	})
)

func framePacked(kind byte, body []byte) []byte {
	return frame(kind, encoder().EncodeAll(body, make([]byte, 0, len(body)/2)))
}

func unpackFrame(body []byte) ([]byte, error) { return decoder().DecodeAll(body, nil) }

// Records, one after the other in a frame.
const (
	recordFile byte = 'f' // path, size, 1 if fresh
	recordData byte = 'd' // where, bytes
	recordZero byte = 'z' // where, how many
	changeSet  byte = '+' // an entry without its blocks
	changeGone byte = '-' // a path
)

// A packer is a sink that makes records, and hands them over a megabyte at a time.
type packer struct {
	buf  []byte
	full func([]byte) error // keeps what it is given
}

func (p *packer) file(path string, size int64, fresh bool) error {
	p.buf = appendString(append(p.buf, recordFile), path)
	p.buf = binary.AppendUvarint(p.buf, uint64(size)) //nolint:gosec // not negative
	flag := byte(0)
	if fresh {
		flag = 1
	}
	p.buf = append(p.buf, flag)
	return p.flushFull()
}

func (p *packer) data(at int64, b []byte) error {
	p.buf = binary.AppendUvarint(append(p.buf, recordData), uint64(at)) //nolint:gosec // not negative
	p.buf = binary.AppendUvarint(p.buf, uint64(len(b)))
	p.buf = append(p.buf, b...)
	return p.flushFull()
}

func (p *packer) zero(at, n int64) error {
	p.buf = binary.AppendUvarint(append(p.buf, recordZero), uint64(at)) //nolint:gosec // not negative
	p.buf = binary.AppendUvarint(p.buf, uint64(n))                      //nolint:gosec // not negative
	return p.flushFull()
}

func (p *packer) flushFull() error {
	if len(p.buf) < frameSize {
		return nil
	}
	return p.flush()
}

func (p *packer) flush() error {
	if len(p.buf) == 0 {
		return nil
	}
	b := p.buf
	p.buf = make([]byte, 0, frameSize+frameSize/4)
	return p.full(b)
}

// replay gives the records of a frame to a sink.
func replay(body []byte, to sink) error {
	p := &parser{b: body}
	for len(p.b) > 0 && !p.failed {
		var err error
		switch p.bytes(1)[0] {
		case recordFile:
			path, size, fresh := p.string(), int64(p.uvarint()), p.bytes(1) //nolint:gosec // checked next
			if p.failed || size < 0 || size > mostSize || path == "" || !clean(path) {
				return errForeign
			}
			err = to.file(path, size, fresh[0] == 1)
		case recordData:
			at, b := int64(p.uvarint()), p.bytes(p.uvarint()) //nolint:gosec // checked by who takes it
			if !p.failed {
				err = to.data(at, b)
			}
		case recordZero:
			at, n := int64(p.uvarint()), int64(p.uvarint()) //nolint:gosec // checked by who takes it
			if !p.failed {
				err = to.zero(at, n)
			}
		default:
			return errForeign
		}
		if err != nil {
			return err
		}
	}
	if p.failed {
		return errForeign
	}
	return nil
}

// changesTo lists what makes one index another, a megabyte at a time.
func changesTo(now, base *index, full func([]byte) error) error {
	var buf []byte
	flush := func(least int) error {
		if len(buf) < least || len(buf) == 0 {
			return nil
		}
		b := buf
		buf = nil
		return full(b)
	}
	for _, e := range now.entries {
		if e.same(base.get(e.path)) {
			continue
		}
		buf = e.appendTo(append(buf, changeSet), false)
		if err := flush(frameSize); err != nil {
			return err
		}
	}
	if base != nil {
		for _, e := range base.entries {
			if now.at[e.path] == nil {
				buf = appendString(append(buf, changeGone), e.path)
				if err := flush(frameSize); err != nil {
					return err
				}
			}
		}
	}
	return flush(1)
}
