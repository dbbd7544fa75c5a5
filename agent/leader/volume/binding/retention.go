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
func (b *retentionClock) tick() time.Duration {
	now := time.Now()
	defer func() { b.last = now }()
	if b.last.IsZero() {
		b.unsaved = map[string]time.Duration{}
		return 0
	}
	return now.Sub(b.last)
}

// advance adds elapsed to a released volume's retention time. It reports whether the retention
// period has expired, and whether it modified v.
func (b *retentionClock) advance(v *corev1.PersistentVolume, elapsed time.Duration, now time.Time) (expired, changed bool) {
	if storage.Retained(v) {
		return false, false
	}
	if _, known := b.unsaved[v.Name]; !known {
		elapsed = 0 // not seen in the previous pass
	}
	b.unsaved[v.Name] += elapsed
	kept := storage.KeptFor(v) + b.unsaved[v.Name]
	expired = kept >= storage.KeepDeleted
	if expired {
		delete(b.unsaved, v.Name)
		return true, false
	}
	if b.unsaved[v.Name] < persistInterval {
		return false, false
	}
	b.unsaved[v.Name] = 0
	storage.RecordKept(v, kept, now)
	return false, true
}

// restart discards the unsaved time, for a volume that was just released or is still mounted.
func (b *retentionClock) restart(v *corev1.PersistentVolume) { delete(b.unsaved, v.Name) }

// The retention deadlines sent to nodes for released volumes. They are far in the future or the
// past, because nodes compare them with their own clocks, and those clocks may be wrong.
var (
	keepForever = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)
	deleteNow   = time.Unix(0, 0).UTC()
)

// nodeDeadline returns the time until which a volume's node must keep its data.
func nodeDeadline(v *corev1.PersistentVolume) time.Time {
	if v.DeletionTimestamp != nil {
		return deleteNow
	}
	return keepForever
}
