package moveout

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/volumeswap"
)

func TestMoveNeedsRoomToResume(t *testing.T) {
	t.Parallel()
	const size, headroom = 1 << 20, 100 << 20 // of the volume, and of a disk of 1000 MiB
	for name, tt := range map[string]struct {
		room                        int64
		node                        string
		sharesDisk, isDown, refused bool
	}{
		"room for the copy":         {room: size * 3 / 2, node: "n1"},
		"no room for the copy":      {room: size / 2, node: "n1", refused: true},
		"Docker's copy takes it":    {room: size * 3 / 2, node: "n1", sharesDisk: true, refused: true},
		"volume is on another node": {node: "n2"},
		"project is down":           {node: "n1", isDown: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.state.claims[0].volume.UsedBytes = size
			w.state.claims[0].volume.Node = tt.node
			if tt.isDown {
				w.state.services = nil
			}
			p, err := w.plan(t.Context(), w.state)
			w.check(err)

			disk := volumeswap.Disk{Size: 10 * headroom, Free: headroom + tt.room}
			if tt.sharesDisk {
				dockers, err := volumeswap.DiskOf(w.dir)
				w.check(err)
				disk.Device = dockers.Device
			}

			err = w.checkRoom([]*plan{p}, disk)
			if refused := strings.Contains(fmt.Sprint(err), "skein could not resume"); refused != tt.refused {
				t.Errorf("got %v; want it refused: %t", err, tt.refused)
			}
		})
	}
}
