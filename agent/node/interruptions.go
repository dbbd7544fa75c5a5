package node

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
)

// interruptedSuffix follows the Pod's UID in the name of the file that lists the IDs of its
// interrupted containers. The file is deleted with the Pod's record.
const interruptedSuffix = ".interrupted"

// interruptions is a driver that sets [container.Status.Interrupted]. Many programs exit with code 0
// on their stop signal. Without this record, a Job that a shutdown has stopped would count as
// complete after the boot.
type interruptions struct {
	container.Driver
	dir string // if empty, the IDs are kept in memory only

	mu  sync.Mutex
	ids map[types.UID][]string
}

func newInterruptions(driver container.Driver, dir string) *interruptions {
	in := &interruptions{Driver: driver, dir: dir, ids: map[types.UID][]string{}}
	files, _ := os.ReadDir(dir) // a missing directory has no records
	for _, f := range files {
		if uid, ok := strings.CutSuffix(f.Name(), interruptedSuffix); ok {
			text, _ := os.ReadFile(filepath.Join(dir, f.Name())) // without the list, the exit codes apply
			in.ids[types.UID(uid)] = strings.Fields(string(text))
		}
	}
	return in
}

// add durably records that the running containers among a Pod's statuses are about to be stopped.
// The record is kept in memory even if add returns an error.
func (in *interruptions) add(uid types.UID, statuses []container.Status) error {
	var ids []string
	for _, s := range statuses {
		if isRunning(s) || s.Interrupted {
			ids = append(ids, s.ID.String())
		}
	}
	in.mu.Lock()
	in.ids[uid] = ids
	in.mu.Unlock()
	if in.dir == "" {
		return nil
	}
	if err := os.MkdirAll(in.dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(in.dir, string(uid)+interruptedSuffix), []byte(strings.Join(ids, "\n")))
}

func (in *interruptions) forget(uid types.UID) {
	in.mu.Lock()
	defer in.mu.Unlock()
	delete(in.ids, uid)
}

func (in *interruptions) List(ctx context.Context, pods ...string) ([]container.Status, error) {
	list, err := in.Driver.List(ctx, pods...)
	in.mu.Lock()
	defer in.mu.Unlock()
	for i := range list {
		if ids := in.ids[types.UID(list[i].ID.Pod)]; len(ids) > 0 && list[i].State == container.Exited {
			list[i].Interrupted = slices.Contains(ids, list[i].ID.String())
		}
	}
	return list, err
}
