package clusterbackup

import (
	"errors"
	"testing"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// compressBlocks turns two of every three new blocks into frames. damage may change their data.
func compressBlocks(t *testing.T, damage func([]byte)) func([]*message) []*message {
	return func(messages []*message) []*message {
		var frames []byte
		batcher := blocks.NewBatcher(blocks.MaxSize, func(b blocks.Batch) error {
			frames = append([]byte(nil), b.Frames...)
			return nil
		})
		if err := batcher.Compress(); err != nil {
			t.Fatal(err)
		}

		for i, m := range messages {
			b := m.GetBlocks()
			if len(b.GetPut()) == 0 || i%3 == 0 {
				continue
			}

			// The second block of the frame is a duplicate, which still takes space in the pack.
			damage(b.GetData())
			id := blocks.ID(b.GetPut())
			if err := errors.Join(batcher.Put(id, b.GetData()), batcher.Put(id, b.GetData()), batcher.Flush()); err != nil {
				t.Fatal(err)
			}
			b.Put = nil
			b.Data = nil
			b.Frames = frames
		}
		return messages
	}
}

func TestFramesAndPlainBlocksShareAPack(t *testing.T) {
	t.Parallel()
	c := newChain(t, 3*frameData)
	w, _ := c.begin(c.store)
	if _, err := c.export(w, compressBlocks(t, func([]byte) {})); err != nil {
		t.Fatal(err)
	}

	c.backUp()
	if restored := len(c.restoreAll()); c.sent > 0 || restored != 2 {
		t.Errorf("the second backup received %d bytes, and %d backups were restored", c.sent, restored)
	}
}

func TestFramesWithWrongIDsFailTheBackup(t *testing.T) {
	t.Parallel()
	c := newChain(t, frameData)
	w, _ := c.begin(c.store)
	if _, err := c.export(w, compressBlocks(t, func(data []byte) { data[0]++ })); err == nil {
		t.Error("the backup succeeded")
	}
}
