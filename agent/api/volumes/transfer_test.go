package volumes

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
)

func TestConversionRateIsThatOfItsLastStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transfer := conversionTransfer{size: func() int64 { return 1000 << 20 }}
		move := &storage.VolumeMove{Convert: storage.ToMirrored, Since: time.Now(), Percent: 20}
		for range 2 {
			time.Sleep(4 * time.Second)
			if got, want := transfer.describe(move), "copying: 200Mi of 1000Mi, 50Mi/s, 16s left"; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}

		move.Problem = "the disk is full"
		if got := transfer.describe(move); got != "" {
			t.Errorf("%q hides the problem", got)
		}
	})
}

// A copyingNode has read some of a volume of 1000 MiB for each of its replicas.
type copyingNode struct {
	backend.VolumeCopies
	read map[string]int64
}

func (n copyingNode) CopyProgress(_, node string) (read, total int64) {
	return n.read[node], 1000 << 20
}

func TestMoveOfDirectoryShowsItsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transfer := &moveTransfer{Server: New(&backend.Server{})}
		transfer.Cfg.Name = "n1"
		read := map[string]int64{}
		transfer.Cfg.Copies = copyingNode{read: read}
		volume := storage.ProvisionedVolume{Claim: &corev1.PersistentVolumeClaim{}, Node: "n1"}.Object()

		move := &storage.VolumeMove{To: "n2", Since: time.Now().Add(-time.Minute)}
		if got := transfer.describe(t.Context(), volume, move); got != "" {
			t.Errorf("a queued transfer shows %q", got)
		}

		time.Sleep(4 * time.Second)
		read["n2"] = 200 << 20
		if got, want := transfer.describe(t.Context(), volume, move), "copying: 200Mi of 1000Mi, 50Mi/s, 16s left"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
