//go:build !linux

package movein

import "github.com/skein-dev/skein/cli/internal/project/movein/plan"

func socketsOf([]int) ([]plan.HostSocket, error) { return nil, nil }
