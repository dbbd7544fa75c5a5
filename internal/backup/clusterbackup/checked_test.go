package clusterbackup

import (
	"bytes"
	"io"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// readArchive returns what a node would decompress, and the errors of the sender and of the node.
func readArchive(t *testing.T, b *Backup, part Part) (tar []byte, sendErr, decodeErr error) {
	t.Helper()
	r, err := b.Read(t.Context(), part)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	sent, sendErr := io.ReadAll(r)

	decoder, err := zstd.NewReader(bytes.NewReader(sent), zstd.WithDecoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	defer decoder.Close()
	tar, decodeErr = io.ReadAll(decoder)
	return tar, sendErr, decodeErr
}

func TestArchiveJoinsStoredAndNewFrames(t *testing.T) {
	c := newChain(t, 24*frameData)
	for i := range len(c.volume) / 2 { // the other half grows when it is compressed
		c.volume[i] &= 3
	}
	c.backUp()
	c.scatter(8)
	record := c.backUp()
	want := c.saved[record.ID]

	b, part, err := c.open(record)
	if err != nil {
		t.Fatal(err)
	}
	if err := b.RememberChecks(); err != nil {
		t.Fatal(err)
	}
	var position [2]int64
	b.Progress = func(done, total int64) { position = [2]int64{done, total} }

	for _, read := range []string{"first", "second"} {
		got, sendErr, decodeErr := readArchive(t, b, part)
		if sendErr != nil || decodeErr != nil || !bytes.Equal(got, want) {
			t.Fatalf("the %s read differs from the saved data: %v, %v", read, sendErr, decodeErr)
		}
		if size := int64(len(want)); position != [2]int64{size, size} {
			t.Errorf("the progress ended at %v, want %d", position, size)
		}
	}

	// This check fails only after all data was sent.
	part.Blocks = "other"
	if _, sendErr, decodeErr := readArchive(t, b, part); sendErr == nil || decodeErr == nil {
		t.Errorf("with other blocks, the errors are %v and %v; want both sides to fail", sendErr, decodeErr)
	}
}

func TestFrameThatChangesAfterItsCheckIsRejected(t *testing.T) {
	b := &Backup{}
	if err := b.RememberChecks(); err != nil {
		t.Fatal(err)
	}
	d, err := b.newFrameDecoder()
	if err != nil {
		t.Fatal(err)
	}
	defer d.zstd.Close()
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}

	var key blocks.Key
	decode := func(content, listed string) error {
		f := frame{dataEnd: int64(len(listed)), blocks: []blocks.Ref{{ID: key.Sum([]byte(listed)), Size: len(listed)}}}
		stored := encoder.EncodeAll([]byte(content), nil)
		return d.decode(f, &frameBuffers{stored: stored}, []piece{{to: slices.Clone(stored), compressed: true}})
	}
	if err := decode("order 1", "order 1"); err != nil {
		t.Fatal(err)
	}

	for range 2 { // a failed check must not be remembered
		if decode("order 2", "order 1") == nil {
			t.Error("a frame with other data was accepted")
		}
		if decode("order 1", "order 2") == nil {
			t.Error("a frame with another entry in the table was accepted")
		}
	}
}
