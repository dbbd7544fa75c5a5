package compose

import (
	"os"
	"sync"
)

// pipes has a func() ([]byte, error) for each path that is not a regular file. A command reads its env
// files several times, but a pipe gives its content to a process only once.
var pipes sync.Map

// readOnce returns the result of read. For a pipe or a device, it repeats the first result.
func readOnce(path string, read func() ([]byte, error)) ([]byte, error) {
	if info, err := os.Stat(path); err != nil || info.Mode().IsRegular() {
		return read()
	}
	first, _ := pipes.LoadOrStore(path, sync.OnceValues(read))
	return first.(func() ([]byte, error))()
}

func isPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&os.ModeNamedPipe != 0
}
