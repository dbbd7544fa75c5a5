package mirror

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// Age moves the last scrub of a copy that is not running into the past.
func Age(t *testing.T, d Disk, by time.Duration) {
	t.Helper()
	meta, _ := ReadMeta(d)
	meta.Scrubbed = meta.Scrubbed.Add(-by)
	body, _ := json.Marshal(meta)
	if err := d.WriteFile(metaFile, body); err != nil {
		t.Fatal(err)
	}
}

// StoreWithoutClaim stores a Meta as release 0.4.0 does, on a copy that is not running.
func StoreWithoutClaim(t *testing.T, d Disk, meta Meta) {
	t.Helper()
	meta.Claimed = mirrorstate.Start{}
	if err := writeMeta(d, meta); err != nil {
		t.Fatal(err)
	}
}

// Greet sends a Hello and returns the refusal, if there is one.
func Greet(conn net.Conn, h Hello) (refusal string, err error) {
	if err := writeMessage(conn, opHello, h); err != nil {
		return "", err
	}
	var w welcome
	err = readMessage(conn, opWelcome, &w)
	return w.Refusal, err
}

func encode(frames ...frame) (out []byte) {
	for _, f := range frames {
		out = f.append(out)
	}
	return out
}

// Requests returns streams that a primary might send to a mirror, as seeds for fuzzing.
func Requests(size uint64) [][]byte {
	return [][]byte{
		encode(frame{op: opWrite, a: 5, data: []byte("data")}, frame{op: opZero, a: 1, b: 9000}, frame{op: opSum}, frame{op: opPing},
			frame{op: opSettle, b: stageSynced, data: []byte{1}}, frame{op: opFlush, a: 1}),
		encode(frame{op: opWrite, a: size - 1, data: []byte("data")}),
		encode(frame{op: opWrite, a: 1<<64 - 1, data: []byte("data")}),
		encode(frame{op: opZero, a: size - 1, b: 1<<64 - 1}),
		encode(frame{op: opZero, a: size, b: 1}),
		encode(frame{op: opSum, a: 1 << 62}),
		encode(frame{op: opSum, b: sumSurvey | sumScrub}, frame{op: opSuspects}, frame{op: opFetch, data: make([]byte, 8)},
			frame{op: opAdopt, data: bytes.Repeat([]byte{2}, 4*sums.BlocksPerRegion)},
			frame{op: opDamaged, b: 8, data: make([]byte, sums.BlockSize)},
			frame{op: opRepair, data: make([]byte, 8+sums.BlockSize)}),
		encode(frame{op: opFetch, data: []byte{0xff, 0, 0, 0, 0, 0, 0, 0}}),
		encode(frame{op: opAdopt, a: 1 << 62}),
		encode(frame{op: opDamaged, a: size, b: 8}),
		encode(frame{op: opSave, data: make([]byte, 16)}, frame{op: opSave, data: []byte{1}}),
		encode(frame{op: opSave, data: []byte{0xff, 0, 0, 0, 0, 0, 0, 0}}),
		encode(frame{op: opKeep, a: 1 << 62, data: []byte("data")}),
		encode(frame{op: opSettle, b: stageScrubbed}),
		encode(frame{op: opSettlePacked, b: stageSynced, data: []byte{1, 3}}),
		encode(frame{op: opSettlePacked, data: []byte{0xff, 0xff, 0xff, 0xff, 0x7f, 1}}),
		encode(frame{op: opSettle, b: stageSynced, data: []byte{1}},
			frame{op: opCut, data: fmt.Appendf(nil, `{"id":"a","size":%d}`, size)},
			frame{op: opMark, data: []byte(`["a","b"]`)},
			frame{op: opWrite, a: 5, data: []byte("data")},
			frame{op: opMark, data: []byte("null")},
			frame{op: opCut, data: []byte(`{"id":"b","size":-1}`)}),
	}
}

// Replies returns streams that a mirror might send to a primary, as seeds for fuzzing.
func Replies() [][]byte {
	greeting := func(body string) frame { return frame{op: opWelcome, data: []byte(body)} }
	ok := greeting(`{"dirty":"AQ==","allocated":"AQ=="}`)
	blocks := frame{op: opSums, data: make([]byte, 8*blocksPerRegion)}
	damaged := frame{op: opSums, data: append(bytes.Repeat([]byte{2}, 6<<10), bytes.Repeat([]byte{4}, 4<<10)...)}
	return [][]byte{
		encode(ok, blocks, frame{op: opProgress}, frame{op: opFlushed, a: 1}),
		encode(ok, frame{op: opSums, data: []byte{1}}),
		encode(ok, frame{op: opKept, data: []byte("no")}),
		encode(ok, frame{op: opFlushed, a: 1 << 60}, frame{op: opPong}),
		encode(greeting(`{"dirty":"////","allocated":"////","sinceScrub":-1}`), blocks, blocks, blocks, blocks, blocks, blocks),
		encode(greeting(`{"dirty":"AQ==","allocated":"AQ==","verifies":true}`), damaged, frame{op: opFetched}),
		encode(greeting(`{"dirty":""}`)),
		encode(greeting(`{"refusal":"no"}`)),
	}
}

// Declined returns the IDs of the snapshots that the copy does not receive at present.
func (c *Copy) Declined() []string { return c.declinedIDs() }

// Steps returns what a primary might send in a transfer, as seeds for fuzzing. The mirror has the
// snapshots a and b.
func Steps() [][]byte {
	send := stepFrame(stepSend, []byte(`{"snapshot":{"id":"a"},"base":"b"}`))
	receive := stepFrame(stepReceive, []byte(`{"snapshot":{"id":"c","size":4096},"base":"b"}`))
	finish := stepFrame(stepFinish, nil)
	return [][]byte{
		encode(stepFrame(stepHold, []byte("backup-1")), send, stepFrame(stepRead, nil), finish),
		encode(receive, stepFrame(stepWrite, make([]byte, 16)), finish, finish, finish),
		encode(receive, stepFrame(stepWrite, []byte("a header with a short block"))),
		encode(receive, receive),
	}
}

// TwoCuts returns a stream that gives a mirror the snapshots a and b. Each has its ID at offset 0.
func TwoCuts(size uint64) []byte {
	stream := encode(frame{op: opSettle, b: stageSynced, data: []byte{1}})
	for _, id := range []string{"a", "b"} {
		stream = frame{op: opWrite, data: []byte(id)}.append(stream)
		stream = frame{op: opCut, data: fmt.Appendf(nil, `{"id":%q,"size":%d}`, id, size)}.append(stream)
	}
	return stream
}

// VerifyAll verifies each region that has sums, as a scrub would but without a repair.
func (c *Copy) VerifyAll() error {
	img, err := c.currentImage()
	if err != nil {
		return err
	}

	for _, region := range img.sums.Regions() {
		if _, err := img.survey(region, img.size(), false); err != nil {
			return err
		}
	}
	return nil
}

// ForgetSums makes the sums of the region at an offset unknown.
func (c *Copy) ForgetSums(off int64) error {
	img, err := c.currentImage()
	if err != nil {
		return err
	}

	img.writing.Lock()
	defer img.writing.Unlock()

	img.sums.Forget(off, off+1)
	return img.markDirty(change{off: off, n: 1, data: []byte{0}})
}

// unfilteredDisk is the undoDisk of releases 0.5.0 and 0.6.0.
type unfilteredDisk struct{ undoDisk }

func (d unfilteredDisk) List() ([]string, error) { return d.Disk.List() }

// OpenAsOlderRelease does what releases 0.5.0 and 0.6.0 do whenever they open a copy.
func OpenAsOlderRelease(t *testing.T, d Disk) {
	t.Helper()
	file, err := d.Open(ImageFile)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	store, err := undo.Open(undo.Config{Disk: unfilteredDisk{undoDisk{Disk: d}}, Image: file, Lost: func(string, error) {}})
	if err != nil {
		t.Fatal(err)
	}
	store.Close()
}

// StoreWithoutSums stores the Meta as an older release does, on a copy that is not running.
func StoreWithoutSums(t *testing.T, d Disk) {
	t.Helper()
	meta, _ := ReadMeta(d)
	meta.Summed = false
	if err := writeMeta(d, meta); err != nil {
		t.Fatal(err)
	}
}
