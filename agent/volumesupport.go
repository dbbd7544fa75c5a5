package agent

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// mirrorProbeInterval is how often a host that lacks support for mirrored volumes is checked again.
const mirrorProbeInterval = time.Minute

// A supportReporter adds to the node's status which volumes the node can hold. It is not safe for
// concurrent use.
type supportReporter struct {
	agent *Agent

	mirrors  bool      // the host supports mirrored volumes; it is not probed again
	probedAt time.Time // zero before the first probe
}

// A quotaStore is a VolumeStore that can enforce the size of a directory.
type quotaStore interface{ EnforcesSizes() bool }

func (r *supportReporter) addTo(status *corev1.NodeStatus) {
	support := storage.NodeSupport{NoMirrors: r.agent.mirrorModel == nil}
	if r.agent.mirrors != nil {
		support.NoMirrors = !r.probeMirrors()
	}

	// A missing disk has its own condition, which keeps new Pods away.
	if size, _, err := r.agent.volumes.Disk(); err == nil {
		store, ok := r.agent.volumes.(quotaStore)
		support.Quotas = ok && store.EnforcesSizes()
		support.Disk = size
	}
	support.AddTo(status)
}

func (r *supportReporter) probeMirrors() bool {
	first := r.probedAt.IsZero()
	if r.mirrors || !first && time.Since(r.probedAt) < mirrorProbeInterval {
		return r.mirrors
	}

	err := blockdev.Supported()
	if err != nil && first {
		r.agent.log.Info("this node cannot hold mirrored volumes", "err", err)
	}
	r.mirrors = err == nil
	r.probedAt = time.Now()
	return r.mirrors
}
