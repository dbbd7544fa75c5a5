package cache

import (
	"log/slog"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
	"github.com/skein-dev/skein/consensus/state"
)

func TestUnsizedDirectoryCountsOnlyItsData(t *testing.T) {
	t.Parallel()
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
		Namespace: "shop", Name: "db", UID: "claim", Annotations: map[string]string{storage.AnnotationDefaultSize: "10Gi"},
	}}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("10Gi")}
	volume := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "volume", Now: metav1.Now()}.Object()
	storage.BindClaim(claim, volume)

	c := New(slog.New(slog.DiscardHandler), time.Now)
	c.apply(state.Batch{Puts: []*state.Row{objecttest.Row(t, claim, 1), objecttest.Row(t, volume, 1)}})
	c.View.Disks.Measure("n1", ledger.Measurement{Source: ledger.Poll, Free: 50 << 30})
	if got := c.Balance("n1").ForDirectories; got != 50<<30 {
		t.Errorf("with an empty volume, %d bytes are left, want all 50 GiB", got)
	}

	c.View.Disks.SetUsed("n1", volume.Spec.CSI.VolumeHandle, 3<<30)
	if got := c.SpaceOf(c.Claims[object.KeyOf(claim)]); got != 3<<30 {
		t.Errorf("SpaceOf() = %d, want the 3 GiB of its data", got)
	}
}
