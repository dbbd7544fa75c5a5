package volume

import (
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// mirrorProbeInterval is how often a host that lacks support for mirrored volumes is checked again.
const mirrorProbeInterval = time.Minute

// A SupportReporter adds to the node's status which volumes the node can hold. It is not safe for
// concurrent use.
type SupportReporter struct {
	Volumes interface {
		Disk() (size, free int64, err error)
	}
	// Mirrors means that the agent has a supervisor of mirrored volumes. Simulated means that it has
	// a model of one, which needs no support from the host.
	Mirrors, Simulated bool
	Logger             *slog.Logger

	supported bool      // the host supports mirrored volumes; it is not probed again
	probedAt  time.Time // zero before the first probe
}

// AddTo adds the node's support to status.
func (r *SupportReporter) AddTo(status *corev1.NodeStatus) {
	support := storage.NodeSupport{NoMirrors: !r.Simulated}
	if r.Mirrors {
		support.NoMirrors = !r.probeMirrors()
	}

	// A missing disk has its own condition, which keeps new Pods away.
	if size, _, err := r.Volumes.Disk(); err == nil {
		store, ok := r.Volumes.(quotaStore)
		support.Quotas = ok && store.EnforcesSizes()
		support.Disk = size
	}
	support.AddTo(status)
}

func (r *SupportReporter) probeMirrors() bool {
	first := r.probedAt.IsZero()
	if r.supported || !first && time.Since(r.probedAt) < mirrorProbeInterval {
		return r.supported
	}

	err := blockdev.Supported()
	if err != nil && first {
		r.Logger.Info("this node cannot hold mirrored volumes", "err", err)
	}
	r.supported = err == nil
	r.probedAt = time.Now()
	return r.supported
}

// A quotaStore is a store that can enforce the size of a directory.
type quotaStore interface{ EnforcesSizes() bool }
