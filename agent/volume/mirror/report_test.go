package mirror

import (
	"testing"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestPrimaryWithoutRoomToGrowStaysAvailable(t *testing.T) {
	t.Parallel()
	const size = mirrorstate.MinSize
	s := &Supervisor{mounts: map[string]*mount{"v": {epoch: 1, growth: storage.MirrorGrowth{FileSystemSize: size}}}}
	status := mirrorstate.Status{Record: mirrorstate.Record{Size: 2 * size}, Epoch: 1, Size: size, Problem: "no space"}

	got := s.describeRunning("v", status)
	if want := (storage.MirrorGrowth{FileSystemSize: size, Problem: "no space"}); got.Problem != "" || got.Growth != want {
		t.Errorf("got the problem %q and the growth %+v, want none and %+v", got.Problem, got.Growth, want)
	}
}
