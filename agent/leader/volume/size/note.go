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

// marks are the hundredths from which on somebody is told. It is over once a volume or a disk
// is relief below the mark.
var marks = []int64{80, 95, 100}

const relief = 5

// A look is what was seen of a claim's volume.
type look struct {
	node       string
	size, used int64 // bytes that it asks for, and holds
	held       bool  // the file system refuses more
	disk       int64 // how full that of its node is, in hundredths
	most       bool  // no other volume holds as much of it
}

// note writes into a claim that its volume, or its disk by it, is nearly full. It tells whether
// that is news, and what is worse than before.
func note(claim *corev1.PersistentVolumeClaim, l look, now time.Time) (changed bool, worse []string) {
	percent := int64(0)
	if l.size > 0 {
		percent = l.used / max(l.size/100, 1)
	}
	disk := int64(0)
	if l.most {
		disk = l.disk
	}
	for _, one := range []struct {
		kind    corev1.PersistentVolumeClaimConditionType
		percent int64
		text    func(mark int64) string
	}{
		{storage.ClaimNearlyFull, percent, l.volumeText}, {storage.ClaimFillsDisk, disk, l.diskText},
	} {
		at := slices.IndexFunc(claim.Status.Conditions, func(c corev1.PersistentVolumeClaimCondition) bool { return c.Type == one.kind })
		before := int64(0)
		if at >= 0 {
			before = markOf(claim.Status.Conditions[at].Reason)
		}
		mark := markFor(one.percent, before)
		if mark == before {
			continue
		}
		changed = true
		if at >= 0 {
			claim.Status.Conditions = slices.Delete(claim.Status.Conditions, at, at+1)
		}
		if mark == 0 {
			continue
		}
		text := one.text(mark)
		claim.Status.Conditions = append(claim.Status.Conditions, corev1.PersistentVolumeClaimCondition{
			Type: one.kind, Status: corev1.ConditionTrue, Reason: reasonOf(mark), Message: text, LastTransitionTime: controller.Stamp(now), LastProbeTime: metav1.Time{},
		})
		if mark > before {
			worse = append(worse, text)
		}
	}
	return changed, worse
}

// markFor is the highest mark that is reached, or was and is not left clearly.
func markFor(percent, before int64) (mark int64) {
	for _, m := range marks {
		if percent >= m || m <= before && percent >= m-relief {
			mark = m
		}
	}
	return mark
}

func reasonOf(mark int64) string { return "Above" + strconv.FormatInt(mark, 10) + "Percent" }

func markOf(reason string) int64 {
	n, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimPrefix(reason, "Above"), "Percent"), 10, 64)
	if err != nil {
		return 0
	}
	return n
}

func (l look) volumeText(mark int64) string {
	size := bytesize.Binary(l.size)
	switch {
	case l.held && mark >= 100:
		return fmt.Sprintf("its volume is full: it holds the %s that the claim asks for, and nothing more can be written; raise spec.resources.requests.storage", size)
	case l.held:
		return fmt.Sprintf("its volume is more than %d%% full, and nothing can be written beyond %s; raise spec.resources.requests.storage", mark, size)
	case mark >= 100:
		return fmt.Sprintf("its volume holds more than the %s that the claim asks for, and is bounded by the disk of %s alone; raise spec.resources.requests.storage, or delete files", size, l.node)
	}
	return fmt.Sprintf("its volume holds more than %d%% of the %s that the claim asks for", mark, size)
}

func (l look) diskText(mark int64) string {
	if mark >= 100 {
		return fmt.Sprintf("the disk of %s is full, and no volume holds more of it than this one, %s", l.node, bytesize.Binary(l.used))
	}
	return fmt.Sprintf("the disk of %s is more than %d%% full, and no volume holds more of it than this one, %s", l.node, mark, bytesize.Binary(l.used))
}
