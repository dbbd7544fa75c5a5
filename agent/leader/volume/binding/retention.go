package binding

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

// persistInterval is how often the elapsed retention time is written to the volume. A new leader
// continues counting from the last written value.
const persistInterval = time.Hour

// A retentionClock measures how long the data of deleted claims has been retained. It uses the
// monotonic clock, because a wall clock may be set a year ahead by mistake.
type retentionClock struct {
	last    time.Time                // last tick in this term
	unsaved map[string]time.Duration // time not yet written to each volume
}

// tick returns the time since the previous call.
func (c *retentionClock) tick() time.Duration {
	previous := c.last
	c.last = time.Now()

	if previous.IsZero() {
		c.unsaved = map[string]time.Duration{}
		return 0
	}
	return c.last.Sub(previous)
}

// advance adds elapsed to a released volume's retention time. It reports whether the retention
// period has expired, and whether it modified pv.
func (c *retentionClock) advance(
	pv *corev1.PersistentVolume,
	elapsed time.Duration,
	now time.Time,
) (expired, changed bool) {
	if storage.Retained(pv) {
		return false, false
	}

	unsaved, seenInPreviousPass := c.unsaved[pv.Name]
	if seenInPreviousPass {
		unsaved += elapsed
	}

	kept := storage.KeptFor(pv) + unsaved
	if kept >= storage.KeepDeleted {
		delete(c.unsaved, pv.Name)
		return true, false
	}
	if unsaved < persistInterval {
		c.unsaved[pv.Name] = unsaved
		return false, false
	}

	c.unsaved[pv.Name] = 0
	storage.RecordKept(pv, kept, now)
	return false, true
}

// restart discards the unsaved time, for a volume that was just released or is still mounted.
func (c *retentionClock) restart(pv *corev1.PersistentVolume) { delete(c.unsaved, pv.Name) }

// The retention deadlines sent to nodes for released volumes. They are far in the future or the
// past, because nodes compare them with their own clocks, and those clocks may be wrong.
var (
	keepForever = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)
	deleteNow   = time.Unix(0, 0).UTC()
)

// nodeDeadline returns the time until which a volume's node must keep its data.
func nodeDeadline(pv *corev1.PersistentVolume) time.Time {
	if pv.DeletionTimestamp != nil {
		return deleteNow
	}
	return keepForever
}
