package process

import (
	"os"
	"path/filepath"
	"strconv"
)

// processName is the mirror process's name in /proc.
const processName = "skein-mirror"

// Find returns the PID of the mirror process that runs in dir, or 0. It does not connect to the process,
// which would take the connection from a running agent.
func Find(dir string) int {
	want, err := os.Stat(dir)
	if err != nil {
		return 0
	}

	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, path := range processes {
		name, _ := os.ReadFile(filepath.Join(path, "comm")) // empty if the process has exited
		if string(name) != processName+"\n" {
			continue
		}
		if cwd, err := os.Stat(filepath.Join(path, "cwd")); err == nil && os.SameFile(cwd, want) {
			pid, _ := strconv.Atoi(filepath.Base(path))
			return pid
		}
	}
	return 0
}
