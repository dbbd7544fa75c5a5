package size

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

const gi = 1 << 30

func TestUpdateConditions(t *testing.T) {
	claim := &corev1.PersistentVolumeClaim{}
	for _, step := range []struct {
		used    int64 // of 100 GiB
		reason  string
		changed bool
		worse   string
	}{
		{50, "", false, ""},
		{80, "Above80Percent", true, "uses more than 80% of the requested 100Gi"},
		{76, "Above80Percent", false, ""},
		{96, "Above95Percent", true, "95%"},
		{91, "Above95Percent", false, ""},
		{85, "Above80Percent", true, ""},
		{101, "Above100Percent", true, "limited only by the disk of n1"},
		{10, "", true, ""},
	} {
		changed, worse := updateConditions(claim, measurement{node: "n1", size: 100 * gi, used: step.used * gi}, time.Unix(0, 0))
		reason := ""
		for _, c := range claim.Status.Conditions {
			reason += c.Reason
		}
		if reason != step.reason || changed != step.changed || (step.worse == "") != (len(worse) == 0) || !strings.Contains(strings.Join(worse, "\n"), step.worse) {
			t.Errorf("at %d%%: got reason %q, changed %v, warnings %q; want %+v", step.used, reason, changed, worse, step)
		}
	}
	if _, worse := updateConditions(claim, measurement{node: "n1", size: 10 * gi, used: 10 * gi, limit: 10 * gi, diskPercent: 85, largest: true}, time.Unix(0, 0)); len(worse) != 2 ||
		!strings.Contains(worse[0], "further writes fail; increase") || !strings.Contains(worse[1], "the disk of n1 is more than 80% full, and this is its largest volume (10Gi)") {
		t.Errorf("full volume on a nearly full disk: got %q, want a warning about each", worse)
	}
}

func TestNextEviction(t *testing.T) {
	volume := func(id string, until int64) *corev1.PersistentVolume {
		v := &corev1.PersistentVolume{}
		v.Name = id
		v.Spec.CSI = &corev1.CSIPersistentVolumeSource{VolumeHandle: id}
		v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "a", Name: id}
		storage.ReleaseVolume(v, time.Unix(until, 0))
		return v
	}
	released := []*corev1.PersistentVolume{volume("new", 3), volume("old", 1), volume("mounted", 0), volume("middle", 2), volume("tiny", 0)}
	first := func(free int64) string {
		d := &disk{usage: &skeinv1.VolumeUsageResponse{DiskBytes: 100 * gi, FreeBytes: free * gi}, used: map[string]*skeinv1.VolumeUsage{}}
		for _, v := range released {
			d.used[v.Name] = &skeinv1.VolumeUsage{Id: v.Name, Bytes: gi, Deleted: v.Name != "mounted"}
		}
		d.used["tiny"].Bytes = 8 << 10 // too small to free useful space
		if v := d.nextEviction(released); v != nil {
			return v.Name
		}
		return ""
	}
	if got := first(11); got != "" {
		t.Errorf("evicted %s despite enough space", got)
	}
	if got := first(10); got != "old" {
		t.Errorf("evicted %q first, want old", got)
	}
	storage.ExpireVolume(released[1], time.Unix(1, 0))
	if got := first(10); got != "" {
		t.Errorf("evicted %s while another deletion is in progress", got)
	}

	released = released[4:]
	if first(1) != "" {
		t.Error("evicted 8Ki from a full 100Gi disk")
	}
}

func TestFullnessCountsOnlyUsableBytes(t *testing.T) {
	_, worse := updateConditions(&corev1.PersistentVolumeClaim{}, measurement{size: 128 << 20, limit: 104 << 20, used: 100 << 20}, time.Unix(0, 0))
	if want := "more than 95% full, and writes will fail at 104Mi"; !strings.Contains(strings.Join(worse, "\n"), want) {
		t.Errorf("got warnings %q, want %q", worse, want)
	}
}

func TestLimitOfMirroredVolume(t *testing.T) {
	for name, tt := range map[string]struct {
		capacity, deviceSize, fileSystem, want int64
	}{
		"the claim's size":             {capacity: 10 * gi, fileSystem: 9 * gi, want: 9 * gi},
		"as large as the disk":         {capacity: gi, deviceSize: 80 * gi, fileSystem: 78 * gi},
		"claim larger than the device": {capacity: 100 * gi, deviceSize: 80 * gi, fileSystem: 98 * gi, want: 98 * gi},
	} {
		pv := &corev1.PersistentVolume{}
		pv.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(tt.capacity, resource.BinarySI)}
		storage.SetOwnership(pv, storage.Ownership{Generation: 1, Mirrored: true, Thin: true, DeviceSize: tt.deviceSize})

		if got := limitOf(pv, &skeinv1.VolumeUsage{LimitBytes: tt.fileSystem}); got != tt.want {
			t.Errorf("%s: the limit is %d, want %d", name, got, tt.want)
		}
	}
}
