package clusterbackups

import (
	"context"
	"errors"
	"io/fs"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// oneBlockExport is a dataExport whose images consist of one message with blocks.
type oneBlockExport struct{ dataExport }

func (oneBlockExport) image(_ context.Context, send func(*exportMessage) error, part *skeinv1.ExportPart, _ *imageLayout) error {
	if err := send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Part{Part: part}}); err != nil {
		return err
	}
	if err := send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Blocks{Blocks: &skeinv1.ExportBlocks{}}}); err != nil {
		return errors.New("the transfer failed") // like an error that has passed through another node
	}
	return send(&exportMessage{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: &skeinv1.ExportPartEnd{}}})
}

func TestFailingDestinationIsNotMissingData(t *testing.T) {
	e := &partialExport{inv: &inventory{images: []*imageLayout{{}, {}}}, data: oneBlockExport{}}
	sent := 0
	e.receiver = func(m *exportMessage) error {
		sent++
		if m.GetBlocks() != nil {
			return fs.ErrPermission
		}
		return nil
	}
	if _, err := e.tryImages(t.Context()); !errors.Is(err, fs.ErrPermission) || sent != 2 {
		t.Errorf("got error %v after %d messages, want the destination's error after 2", err, sent)
	}
}
