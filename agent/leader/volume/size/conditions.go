package size

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/bytesize"
)

// thresholds are the usage percentages that trigger a warning. A warning clears once usage falls
// more than hysteresis points below its threshold.
var thresholds = []int64{80, 95, 100}

const hysteresis = 5

// A measurement is the observed usage of a claim's volume.
type measurement struct {
	node       string
	size, used int64 // requested and used bytes
	limit      int64 // usage at which writes fail; 0 if the file system enforces none
	disk       int64 // usage of the node's disk, in percent
	largest    bool  // it is the largest volume on that disk
}

// usable returns the bytes that the volume should hold at most. The file system of a mirrored volume
// needs a part of the requested size for itself.
func (m measurement) usable() int64 {
	if m.limit > 0 {
		return min(m.size, m.limit)
	}
	return m.size
}

// updateConditions sets a claim's conditions for a nearly full volume, and for a disk that the
// volume is filling. It reports whether the conditions changed, and returns the messages of those
// that got worse.
func updateConditions(claim *corev1.PersistentVolumeClaim, m measurement, now time.Time) (changed bool, worse []string) {
	percent := int64(0)
	if m.size > 0 {
		percent = m.used / max(m.usable()/100, 1)
	}
	disk := int64(0)
	if m.largest {
		disk = m.disk
	}
	for _, check := range []struct {
		kind    corev1.PersistentVolumeClaimConditionType
		percent int64
		text    func(threshold int64) string
	}{
		{storage.ClaimNearlyFull, percent, m.volumeText}, {storage.ClaimFillsDisk, disk, m.diskText},
	} {
		i := slices.IndexFunc(claim.Status.Conditions, func(c corev1.PersistentVolumeClaimCondition) bool { return c.Type == check.kind })
		before := int64(0)
		if i >= 0 {
			before = parseThreshold(claim.Status.Conditions[i].Reason)
		}
		threshold := thresholdFor(check.percent, before)
		if threshold == before {
			continue
		}
		changed = true
		if i >= 0 {
			claim.Status.Conditions = slices.Delete(claim.Status.Conditions, i, i+1)
		}
		if threshold == 0 {
			continue
		}
		text := check.text(threshold)
		claim.Status.Conditions = append(claim.Status.Conditions, corev1.PersistentVolumeClaimCondition{
			Type: check.kind, Status: corev1.ConditionTrue, Reason: thresholdReason(threshold), Message: text, LastTransitionTime: controller.Stamp(now), LastProbeTime: metav1.Time{},
		})
		if threshold > before {
			worse = append(worse, text)
		}
	}
	return changed, worse
}

// thresholdFor returns the highest threshold that percent reaches. A threshold up to before also
// counts until its warning clears.
func thresholdFor(percent, before int64) (threshold int64) {
	for _, t := range thresholds {
		if percent >= t || t <= before && percent >= t-hysteresis {
			threshold = t
		}
	}
	return threshold
}

func thresholdReason(threshold int64) string {
	return "Above" + strconv.FormatInt(threshold, 10) + "Percent"
}

func parseThreshold(reason string) int64 {
	n, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimPrefix(reason, "Above"), "Percent"), 10, 64)
	if err != nil {
		return 0
	}
	return n
}

func (m measurement) volumeText(threshold int64) string {
	size := bytesize.Binary(m.usable())
	switch {
	case m.limit > 0 && threshold >= 100:
		return fmt.Sprintf("the volume is full: it has reached its size of %s and further writes fail; increase "+
			"spec.resources.requests.storage", size)
	case m.limit > 0:
		return fmt.Sprintf("the volume is more than %d%% full, and writes will fail at %s; increase spec.resources.requests.storage", threshold, size)
	case threshold >= 100:
		return fmt.Sprintf("the volume uses more than the requested %s and is limited only by the disk of %s; "+
			"increase spec.resources.requests.storage or delete files", size, m.node)
	}
	return fmt.Sprintf("the volume uses more than %d%% of the requested %s", threshold, size)
}

func (m measurement) diskText(threshold int64) string {
	if threshold >= 100 {
		return fmt.Sprintf("the disk of %s is full, and this is its largest volume (%s)", m.node, bytesize.Binary(m.used))
	}
	return fmt.Sprintf("the disk of %s is more than %d%% full, and this is its largest volume (%s)", m.node, threshold, bytesize.Binary(m.used))
}
