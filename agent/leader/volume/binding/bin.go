package binding

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

// noteKept is how often it is written down how long the data of deleted claims was kept. A new
// leader counts on from there.
const noteKept = time.Hour

// A bin counts for how long the data of deleted claims has been kept, by a clock that does not
// jump: the wall clock of a machine may be set a year ahead by mistake.
type bin struct {
	last    time.Time                // when it was counted last, in this term
	unnoted map[string]time.Duration // by volume, what its object does not say yet
}

// tick returns how much time has passed since it was called last.
func (b *bin) tick() time.Duration {
	now := time.Now()
	defer func() { b.last = now }()
	if b.last.IsZero() {
		b.unnoted = map[string]time.Duration{}
		return 0
	}
	return now.Sub(b.last)
}

// keep counts the data of a released volume as kept for another while. It tells whether that is
// long enough, and whether the volume says something new.
func (b *bin) keep(v *corev1.PersistentVolume, while time.Duration, now time.Time) (over, changed bool) {
	if v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return false, false
	}
	if _, known := b.unnoted[v.Name]; !known {
		while = 0 // it was not there at the last look
	}
	b.unnoted[v.Name] += while
	kept := storage.KeptFor(v) + b.unnoted[v.Name]
	if over = kept >= storage.KeepDeleted; over {
		delete(b.unnoted, v.Name)
		return true, false
	}
	if b.unnoted[v.Name] < noteKept {
		return false, false
	}
	b.unnoted[v.Name] = 0
	storage.NoteKept(v, kept, now)
	return false, true
}

// restart has the time begin anew: a Pod has the volume again.
func (b *bin) restart(v *corev1.PersistentVolume) { delete(b.unnoted, v.Name) }

// What nodes are told of a volume in the bin. They compare it with their own clocks, which may
// be wrong, too.
var (
	keepOn = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)
	mayGo  = time.Unix(0, 0).UTC()
)

// untilOnNode is until when the node of a volume keeps its data.
func untilOnNode(v *corev1.PersistentVolume) time.Time {
	if v.DeletionTimestamp != nil {
		return mayGo
	}
	return keepOn
}
