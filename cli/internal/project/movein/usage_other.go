//go:build !linux

package movein

import (
	"errors"
	"io/fs"

	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
)

func diskUsage(info fs.FileInfo) (bytes int64, linkedInode uint64) { return info.Size(), 0 }

func diskOf(string) (plan.Disk, error) { return plan.Disk{}, errors.ErrUnsupported }
