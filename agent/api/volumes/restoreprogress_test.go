package volumes

import (
	"testing"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/store/volumeops"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type downloadingNode struct {
	backend.Backups
	done map[string]int64
}

func (n downloadingNode) Downloaded(volume string) (done, total int64) { return n.done[volume], 100 }

func TestRestoreProgressFollowsTheGroup(t *testing.T) {
	b := &backupHandler{Server: New(&backend.Server{})}
	b.Cfg.Name = "n1"
	b.Cfg.Backups = downloadingNode{done: map[string]int64{"pvc-wal": 30}}
	expect := func(namespace, claim string, done int64) {
		t.Helper()
		got, err := b.GetRestoreProgress(t.Context(), &skeinv1.GetRestoreProgressRequest{Namespace: namespace, Claim: "data"})
		if err != nil || got.GetClaim() != claim || got.GetDoneBytes() != done {
			t.Errorf("got %v, %v; want %d bytes of %q", got, err, done, claim)
		}
	}

	restore := &volumeops.Restore{Namespace: "shop", Node: "n1"}
	restore.Volumes = []volumeops.RestoredVolume{{Claim: "wal", ID: "pvc-wal"}, {Claim: "data", ID: "pvc-data"}}
	untrack := b.trackFill(restore, &restore.Volumes[0])
	expect("shop", "wal", 30)
	expect("other", "", 0)

	untrack()
	expect("shop", "", 0)
}
