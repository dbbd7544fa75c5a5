package clusterbackups

import (
	"errors"
	"io/fs"
	"testing"

	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestFailingDestinationIsNotMissingData(t *testing.T) {
	sent := 0
	e := &export{receiver: func(m *exportMessage) error {
		sent++
		if m.GetBlocks() != nil {
			return fs.ErrPermission
		}
		return nil
	}}

	ctx, meter := backupsource.WithMeter(t.Context())
	_ = e.sendPart(&skeinv1.ExportPart{}, meter, func(sink blocks.Sink, _ *skeinv1.ExportPartEnd) error {
		_ = sink.Put(blocks.ID{}, make([]byte, chunkSize))
		return errors.New("the transfer failed") // like an error that has passed through another node
	})
	if err := e.abortPart(ctx); !errors.Is(err, fs.ErrPermission) || sent != 2 {
		t.Errorf("got error %v after %d messages, want the destination's error after 2", err, sent)
	}
}
