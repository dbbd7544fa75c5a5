package runc

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

// started is the first process of what runc has started. runc noted the pid
// together with its start time while it held the process, so both are right even
// if the process has ended since.
func (d *Driver) started(name string) (process, error) {
	f, err := os.Open(filepath.Join(d.runcRoot(), name, "state.json"))
	if err != nil {
		return process{}, err
	}
	defer f.Close()
	p, err := readState(f)
	if err != nil {
		return process{}, fmt.Errorf("read %s: %w", f.Name(), err)
	}
	p.Boot, p.Started = shim.BootID(), time.Now()
	return p, nil
}

// readState reads runc's state.json as far as it tells of the process. The container's
// configuration follows, which is a hundred times as long.
func readState(r io.Reader) (p process, err error) {
	state := json.NewDecoder(r)
	if _, err := state.Token(); err != nil {
		return p, err
	}
	for (p.PID <= 0 || p.Start == 0) && state.More() {
		key, err := state.Token()
		if err != nil {
			return p, err
		}
		var into any = new(json.RawMessage)
		switch key {
		case "init_process_pid":
			into = &p.PID
		case "init_process_start":
			into = &p.Start
		}
		if err := state.Decode(into); err != nil {
			return p, err
		}
	}
	if p.PID <= 0 || p.Start == 0 {
		return p, errors.New("runc started no process")
	}
	return p, nil
}
