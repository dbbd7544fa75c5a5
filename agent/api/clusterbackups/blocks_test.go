package clusterbackups_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"testing"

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

// exportBlocks adds the received blocks to stored. It returns the parts and the size of those blocks.
func (w *world) exportBlocks(stored map[blocks.ID][]byte) (parts [][]byte, received int, err error) {
	stream, err := w.client.ExportClusterBlocks(w.T.Context())
	if err != nil {
		return nil, 0, err
	}
	defer stream.Close()
	stream.Send(&skeinv1.ExportClusterBlocksRequest{BlockKey: make([]byte, len(blocks.Key{}))})
	for id := range stored {
		stream.Send(&skeinv1.ExportClusterBlocksRequest{Known: id[:]})
	}
	stream.CloseSend()
	for {
		m, err := stream.Receive()
		if err != nil || m.GetDone() {
			return parts, received, err
		}
		if m.GetPart() != nil {
			parts = append(parts, nil)
		}
		put, _ := blocks.ParseRefs(m.GetBlocks().GetPut())
		data := m.GetBlocks().GetData()
		for _, ref := range put {
			stored[ref.ID] = data[:ref.Size]
			data = data[ref.Size:]
			received += ref.Size
		}
		appended, _ := blocks.ParseRefs(m.GetBlocks().GetAppend())
		for _, ref := range appended {
			parts[len(parts)-1] = append(parts[len(parts)-1], stored[ref.ID]...)
		}
	}
}

func TestExportOmitsKnownBlocks(t *testing.T) {
	w := startShop(t)
	volume := &tableArchiver{table: make([]byte, 1<<20)}
	rand.Read(volume.table)
	w.Backend.Cfg.Backups = volume
	stored := map[blocks.ID][]byte{}
	for _, limit := range []int{1<<20 + 32<<10, 20 << 10} {
		parts, received, err := w.exportBlocks(stored)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(parts[1], slices.Concat(volume.log, volume.table)) || !bytes.Equal(parts[len(parts)-1], w.mustExport("").image) || received > limit {
			t.Errorf("the blocks differ from the volume or the image, or have %d bytes, want at most %d", received, limit)
		}
		volume.log = append(volume.log, "shifts the table in the archive"...)
		volume.table[500_000]++
	}
	volume.err = errors.New("the disk failed")
	if _, _, err := w.exportBlocks(stored); err == nil || !strings.Contains(err.Error(), "back up") {
		t.Errorf("export of a failing volume: %v", err)
	}
}

func TestExportReadsStoredImageOnce(t *testing.T) {
	w := startShop(t)
	w.Backend.Cfg.Backups = &tableArchiver{}
	stored := map[blocks.ID][]byte{}
	first, _, err := w.exportBlocks(stored)
	if err != nil {
		t.Fatal(err)
	}
	for digest, data := range w.blobs.data {
		if data == "layer" {
			w.blobs.data[digest] = strings.Repeat("x", len(data))
		}
	}
	if again, _, err := w.exportBlocks(stored); err != nil || !bytes.Equal(again[len(again)-1], first[len(first)-1]) {
		t.Errorf("the second export failed or has another image: %v", err)
	}
	if _, _, err := w.exportBlocks(map[blocks.ID][]byte{}); err == nil || !strings.Contains(err.Error(), "corrupt") {
		t.Errorf("an export to an empty store did not read the corrupt layer: %v", err)
	}
}
