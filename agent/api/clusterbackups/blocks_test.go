package clusterbackups_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// tableArchiver is a fake whose volumes contain a growing log and a table.
type tableArchiver struct {
	archiver
	log, table []byte
	err        error
}

func (a *tableArchiver) ArchiveBlocks(_ context.Context, _ []*skeinv1.BackupSource, w blocks.Writer) (*skeinv1.SavedVolume, error) {
	for _, file := range [][]byte{a.log, a.table} {
		for block := range slices.Chunk(file, 16<<10) {
			if err := blocks.Write(w, block); err != nil {
				return nil, err
			}
		}
	}
	return &skeinv1.SavedVolume{}, a.err
}

// A mapSink is a blocks.FrameSink in memory.
type mapSink struct {
	stored   map[blocks.ID][]byte
	received int
	file     []byte
}

func (s *mapSink) Has(id blocks.ID) bool { return s.stored[id] != nil }

func (s *mapSink) Put(id blocks.ID, data []byte) error {
	s.stored[id] = slices.Clone(data)
	s.received += len(data)
	return nil
}

func (s *mapSink) PutFrame(f blocks.Frame) error {
	data, err := zstd.DecodeTo(nil, f.Compressed)
	if err != nil {
		return err
	}
	return blocks.Batch{Put: f.Refs, Data: data}.Deliver(s)
}

func (s *mapSink) Append(id blocks.ID, _ int) error {
	s.file = append(s.file, s.stored[id]...)
	return nil
}

func (w *world) mustExportTo(stored map[blocks.ID][]byte) *backup {
	w.T.Helper()
	b, err := w.exportTo(stored, "")
	if err != nil {
		w.T.Fatal(err)
	}
	return b
}

func TestExportOmitsKnownBlocks(t *testing.T) {
	w := startShop(t)
	volume := &tableArchiver{table: make([]byte, 1<<20)}
	rand.Read(volume.table)
	w.Backend.Cfg.Backups = volume
	stored := map[blocks.ID][]byte{}
	for _, limit := range []int{1<<20 + 32<<10, 20 << 10} {
		b := w.mustExportTo(stored)
		received := b.received
		if !bytes.Equal(b.parts[0], slices.Concat(volume.log, volume.table)) || !bytes.Equal(b.image, w.mustExport("").image) || received > limit {
			t.Errorf("the blocks differ from the volume or the image, or have %d bytes, want at most %d", received, limit)
		}
		volume.log = append(volume.log, "shifts the table in the archive"...)
		volume.table[500_000]++
	}
	volume.err = errors.New("the disk failed")
	if b := w.mustExportTo(stored); !strings.Contains(b.missing, "the disk failed") {
		t.Errorf("the export of a failing volume reports %q as missing", b.missing)
	}
}

func TestExportReadsStoredImageOnce(t *testing.T) {
	w := startShop(t)
	w.Backend.Cfg.Backups = &tableArchiver{}
	stored := map[blocks.ID][]byte{}
	first := w.mustExportTo(stored)
	for digest, data := range w.blobs.data {
		if data == "layer" {
			w.blobs.data[digest] = strings.Repeat("x", len(data))
		}
	}
	if again := w.mustExportTo(stored); !bytes.Equal(again.image, first.image) {
		t.Errorf("the second export has another image; it reports %q as missing", again.missing)
	}
	if b := w.mustExport(""); !strings.Contains(b.missing, "corrupt") {
		t.Errorf("an export to an empty store did not read the corrupt layer; it reports %q as missing", b.missing)
	}
}
