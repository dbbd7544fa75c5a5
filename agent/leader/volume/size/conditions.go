package size

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// thresholds are the usage percentages that trigger a warning, in ascending order. A warning clears
// once usage falls more than hysteresis points below its threshold.
var thresholds = []int64{80, 95, fullPercent}

const (
	fullPercent = 100
	hysteresis  = 5
)

// A measurement is the observed usage of a claim's volume.
type measurement struct {
	// The volume, in bytes.
	size  int64 // requested
	used  int64
	limit int64 // usage at which writes fail; 0 if the file system enforces none

	// The disk that the volume is on.
	node        string
	diskPercent int64 // its usage
	largest     bool  // the volume is the largest on it
}

// usable returns the bytes that the volume should hold at most. The file system of a mirrored
// volume needs a part of the requested size for itself.
func (m measurement) usable() int64 {
	if m.limit > 0 {
		return min(m.size, m.limit)
	}
	return m.size
}

// usedPercent returns the volume's usage in percent. It exceeds 100 if no limit is enforced.
func (m measurement) usedPercent() int64 {
	if m.size <= 0 {
		return 0
	}
	onePercent := max(m.usable()/100, 1)
	return m.used / onePercent
}

// A gauge is a usage that one of a claim's conditions reports.
type gauge struct {
	condition corev1.PersistentVolumeClaimConditionType
	percent   int64
	message   func(threshold int64) string
}

func (m measurement) gauges() []gauge {
	// A full disk is reported only on the claim that contributes most to it.
	var diskPercent int64
	if m.largest {
		diskPercent = m.diskPercent
	}

	return []gauge{
		{condition: storage.ClaimNearlyFull, percent: m.usedPercent(), message: m.volumeMessage},
		{condition: storage.ClaimFillsDisk, percent: diskPercent, message: m.diskMessage},
	}
}

// updateConditions sets a claim's conditions for a nearly full volume, and for a disk that the
// volume is filling. It reports whether the conditions changed, and returns the messages of those
// that got worse.
func updateConditions(
	claim *corev1.PersistentVolumeClaim,
	m measurement,
	now time.Time,
) (changed bool, worse []string) {
	for _, g := range m.gauges() {
		previous := g.recordedThreshold(claim)
		threshold := thresholdFor(g.percent, previous)
		if threshold == previous {
			continue
		}

		g.record(claim, threshold, now)
		changed = true
		if threshold != 0 && threshold > previous {
			worse = append(worse, g.message(threshold))
		}
	}
	return changed, worse
}

// index returns the position of the gauge's condition in a claim, or -1.
func (g gauge) index(claim *corev1.PersistentVolumeClaim) int {
	return slices.IndexFunc(claim.Status.Conditions, func(c corev1.PersistentVolumeClaimCondition) bool {
		return c.Type == g.condition
	})
}

// recordedThreshold returns the threshold in a claim's condition, or 0 if there is none.
func (g gauge) recordedThreshold(claim *corev1.PersistentVolumeClaim) int64 {
	if i := g.index(claim); i >= 0 {
		return parseThreshold(claim.Status.Conditions[i].Reason)
	}
	return 0
}

// record replaces the gauge's condition in a claim, or removes it if threshold is 0.
func (g gauge) record(claim *corev1.PersistentVolumeClaim, threshold int64, now time.Time) {
	if i := g.index(claim); i >= 0 {
		claim.Status.Conditions = slices.Delete(claim.Status.Conditions, i, i+1)
	}
	if threshold == 0 {
		return
	}

	claim.Status.Conditions = append(claim.Status.Conditions, corev1.PersistentVolumeClaimCondition{
		Type:               g.condition,
		Status:             corev1.ConditionTrue,
		Reason:             thresholdReason(threshold),
		Message:            g.message(threshold),
		LastTransitionTime: controller.Stamp(now),
	})
}

// thresholdFor returns the highest threshold that percent reaches, or 0. A threshold up to previous
// also counts until its warning clears.
func thresholdFor(percent, previous int64) int64 {
	var highest int64
	for _, threshold := range thresholds {
		stillWarning := threshold <= previous && percent >= threshold-hysteresis
		if percent >= threshold || stillWarning {
			highest = threshold
		}
	}
	return highest
}

func thresholdReason(threshold int64) string {
	return "Above" + strconv.FormatInt(threshold, 10) + "Percent"
}

// parseThreshold is the inverse of thresholdReason. It returns 0 for any other reason.
func parseThreshold(reason string) int64 {
	digits := strings.TrimSuffix(strings.TrimPrefix(reason, "Above"), "Percent")
	threshold, err := strconv.ParseInt(digits, 10, 64)
	if err != nil {
		return 0
	}
	return threshold
}

func (m measurement) volumeMessage(threshold int64) string {
	size := bytesize.Binary(m.usable())
	enforced := m.limit > 0
	full := threshold >= fullPercent

	switch {
	case enforced && full:
		return fmt.Sprintf("the volume is full: it has reached its size of %s and further writes fail; "+
			"increase spec.resources.requests.storage", size)
	case enforced:
		return fmt.Sprintf("the volume is more than %d%% full, and writes will fail at %s; "+
			"increase spec.resources.requests.storage", threshold, size)
	case full:
		return fmt.Sprintf("the volume uses more than the requested %s and is limited only by the "+
			"disk of %s; increase spec.resources.requests.storage or delete files", size, m.node)
	}
	return fmt.Sprintf("the volume uses more than %d%% of the requested %s", threshold, size)
}

func (m measurement) diskMessage(threshold int64) string {
	used := bytesize.Binary(m.used)
	if threshold >= fullPercent {
		return fmt.Sprintf("the disk of %s is full, and this is its largest volume (%s)", m.node, used)
	}
	return fmt.Sprintf("the disk of %s is more than %d%% full, and this is its largest volume (%s)",
		m.node, threshold, used)
}
