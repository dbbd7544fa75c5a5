//go:build !linux

package markeddir

import (
	"errors"
	"os"
)

// diskUsage is needed only on nodes.
func diskUsage(*os.File) (used, available uint64, _ error) { return 0, 0, errors.ErrUnsupported }

func inheritOwner(*os.Root, string) {}
