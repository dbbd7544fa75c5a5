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

// The connection carries frames: a kind byte, a four-byte length and a body. DESIGN.md describes
// their order.
const (
	frameHello      byte = 'h' // helloMsg, JSON
	frameWelcome    byte = 'w' // welcomeMsg, JSON
	frameIndex      byte = 'i' // the receiver's index entries, compressed; an empty frame ends them
	frameRecords    byte = 'r' // file content, compressed
	frameChanges    byte = 'c' // new or changed entries and deleted paths, compressed
	frameEnd        byte = 'e' // trailer, JSON
	frameKeepalive  byte = 'k' // keepalive from the receiver, at any time
	frameResponse   byte = 'a' // response, JSON; the last frame
	maxFrame             = 16 << 20
	frameSize            = 1 << 20 // approximate, before compression
	protocolVersion      = 1       // incremented when an older build would misread the frames
)

// helloMsg is the sender's first message.
type helloMsg struct {
	Protocol   int    `json:"protocol"`
	ID         string `json:"id"`
	Generation int64  `json:"generation"`
	Index      digest `json:"index"` // digest of the sender's index of the volume
	// Awaits means that the volume is read only after its Pods have stopped, and that the Pods stay
	// down until the transfer ends. The receiver therefore loads its index in advance, to shorten
	// the downtime.
	Awaits bool `json:"awaits,omitempty"`
	// Commit is set if the volume is one of several in a group. Builds with stored format 11 ignore
	// it and commit each volume separately.
	Commit *commitRef `json:"commit,omitempty"`
}

// welcomeMsg is the reply to a helloMsg. Unless Same is set, the receiver's index follows.
type welcomeMsg struct {
	Same bool `json:"same"`
}

// trailer is the sender's last message.
type trailer struct {
	Replica Replica `json:"copy"`  // Number is assigned by the receiver
	Base    digest  `json:"base"`  // digest of the index before the update
	Index   digest  `json:"index"` // digest of the index after the update
	Sum     digest  `json:"sum"`   // SHA-256 of all frames between the welcome and the trailer
}

func (d digest) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, d[:]), nil }

func (d *digest) UnmarshalText(b []byte) error {
	if len(b) != hex.EncodedLen(len(d)) {
		return errMalformed
	}
	_, err := hex.Decode(d[:], b)
	return err
}

var errProtocol = errors.New("invalid volume replication stream")

func readFrame(in io.Reader) (kind byte, body []byte, err error) {
	var head [5]byte
	if _, err := io.ReadFull(in, head[:]); err != nil {
		return 0, nil, err
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > maxFrame {
		return 0, nil, errProtocol
	}
	body = make([]byte, n)
	if _, err := io.ReadFull(in, body); err != nil {
		return 0, nil, fmt.Errorf("%w: %w", io.ErrUnexpectedEOF, err)
	}
	return head[0], body, nil
}

// inbox delivers the peer's frames. A separate goroutine reads them, because closing some kinds of
// connection does not interrupt a blocked read.
type inbox <-chan received

type received struct {
	kind byte
	body []byte
	err  error // set on the last value
}

// listen reads frames until a read fails, or until the first frame after done is closed.
func listen(conn io.Reader, done <-chan struct{}) inbox {
	frames := make(chan received)
	go func() {
		defer close(frames)
		for in := bufio.NewReaderSize(conn, 64<<10); ; {
			var f received
			f.kind, f.body, f.err = readFrame(in)
			if f.err != nil {
				f.err = fmt.Errorf("the other node closed the connection: %w", f.err)
			}
			select {
			case frames <- f:
			case <-done:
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
	case f, ok := <-in:
		if !ok {
			return 0, nil, io.ErrUnexpectedEOF // the actual error was already delivered
		}
		return f.kind, f.body, f.err
	case <-ctx.Done():
		return 0, nil, context.Cause(ctx)
	}
}

// frame returns a frame with its header.
func frame(kind byte, body []byte) []byte {
	out := make([]byte, 0, 5+len(body))
	out = binary.BigEndian.AppendUint32(append(out, kind), uint32(len(body)))
	return append(out, body...)
}

func frameJSON(kind byte, value any) []byte {
	body, err := json.Marshal(value)
	if err != nil {
		panic(err) // these types always marshal
	}
	return frame(kind, body)
}

// The encoder and decoder are shared to save memory.
var (
	encoder = sync.OnceValue(func() *zstd.Encoder {
		e, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true))
		if err != nil {
			panic(err) // the options are constant
		}
		return e
	})
	decoder = sync.OnceValue(func() *zstd.Decoder {
		d, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(4*maxFrame), zstd.WithDecoderLowmem(true))
		if err != nil {
			panic(err) // the options are constant
		}
		return d
	})
)

func frameCompressed(kind byte, body []byte) []byte { return compressInto(nil, kind, body) }

// compressInto is like frameCompressed, but reuses the memory of buf. An agent's heap is so small that
// new buffers would cause a garbage collection every few frames.
func compressInto(buf []byte, kind byte, body []byte) []byte {
	out := encoder().EncodeAll(body, append(buf[:0], kind, 0, 0, 0, 0))
	binary.BigEndian.PutUint32(out[1:], uint32(len(out)-5))
	return out
}

func decompressFrame(body []byte) ([]byte, error) { return decoder().DecodeAll(body, nil) }

// Record types within a frame.
const (
	recordFile   byte = 'f' // path, size, 1 if fresh
	recordData   byte = 'd' // offset, bytes
	recordZero   byte = 'z' // offset, length
	changeSet    byte = '+' // an entry without its blocks
	changeDelete byte = '-' // a path
)

// recordWriter is a sink that encodes records and emits them about a megabyte at a time.
type recordWriter struct {
	buf  []byte
	emit func([]byte) error // must not retain the buffer
}

func (p *recordWriter) file(path string, size int64, fresh bool) error {
	p.buf = appendString(append(p.buf, recordFile), path)
	p.buf = binary.AppendUvarint(p.buf, uint64(size))
	flag := byte(0)
	if fresh {
		flag = 1
	}
	p.buf = append(p.buf, flag)
	return p.flushFull()
}

func (p *recordWriter) data(offset int64, b []byte) error {
	p.buf = binary.AppendUvarint(append(p.buf, recordData), uint64(offset))
	p.buf = binary.AppendUvarint(p.buf, uint64(len(b)))
	p.buf = append(p.buf, b...)
	return p.flushFull()
}

func (p *recordWriter) zero(offset, n int64) error {
	p.buf = binary.AppendUvarint(append(p.buf, recordZero), uint64(offset))
	p.buf = binary.AppendUvarint(p.buf, uint64(n))
	return p.flushFull()
}

func (p *recordWriter) flushFull() error {
	if len(p.buf) < frameSize {
		return nil
	}
	return p.flush()
}

func (p *recordWriter) flush() error {
	if len(p.buf) == 0 {
		return nil
	}
	b := p.buf
	p.buf = b[:0]
	return p.emit(b)
}

// replay passes the records of a frame to a sink.
func replay(body []byte, dst sink) error {
	p := &parser{b: body}
	for len(p.b) > 0 && !p.failed {
		var err error
		switch p.bytes(1)[0] {
		case recordFile:
			path := p.string()
			size := int64(p.uvarint())
			fresh := p.bytes(1)
			if p.failed || size < 0 || size > maxFileSize || path == "" || !isCleanPath(path) {
				return errProtocol
			}
			err = dst.file(path, size, fresh[0] == 1)
		case recordData:
			offset := int64(p.uvarint())
			b := p.bytes(p.uvarint())
			if !p.failed {
				err = dst.data(offset, b)
			}
		case recordZero:
			offset, n := int64(p.uvarint()), int64(p.uvarint())
			if !p.failed {
				err = dst.zero(offset, n)
			}
		default:
			return errProtocol
		}
		if err != nil {
			return err
		}
	}
	if p.failed {
		return errProtocol
	}
	return nil
}

// changesTo emits the changes that turn base into target, about a megabyte at a time.
func changesTo(target, base *index, emit func([]byte) error) error {
	var buf []byte
	flush := func(minSize int) error {
		if len(buf) < minSize || len(buf) == 0 {
			return nil
		}
		b := buf
		buf = nil
		return emit(b)
	}
	for _, e := range target.entries {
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
			if target.byPath[e.path] == nil {
				buf = appendString(append(buf, changeDelete), e.path)
				if err := flush(frameSize); err != nil {
					return err
				}
			}
		}
	}
	return flush(1)
}
