package storetest

import (
	"testing"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

func TestDir(t *testing.T) {
	t.Parallel()
	Run(t, func(t *testing.T) clusterbackup.Store { return clusterbackup.Dir(t.TempDir()) })
}
