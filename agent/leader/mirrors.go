package leader

import "github.com/skein-dev/skein/agent/object/storage"

// MirrorCopy returns a node's latest report on its copy of a mirrored volume. Only the leader has
// reports.
func (l *Leader) MirrorCopy(node, id string) (storage.MirrorCopy, bool) {
	r := l.active()
	if r == nil {
		return storage.MirrorCopy{}, false
	}
	return r.volumes.MirrorCopy(node, id)
}
