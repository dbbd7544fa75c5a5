//go:build !linux

package handover

import (
	"context"
	"time"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

func (h *Host) signalProcesses(context.Context, dockerengine.Container, time.Duration, time.Duration) (mustKill bool, _ error) {
	return false, errNoProcess
}
