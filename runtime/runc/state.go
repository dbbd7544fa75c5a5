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

// initProcess returns the init process of a container that runc has started. runc recorded the PID
// and start time while the process was still blocked, so both are correct even if the process has
// since exited.
func (d *Driver) initProcess(name string) (process, error) {
	f, err := os.Open(filepath.Join(d.runcRoot(), name, "state.json"))
	if err != nil {
		return process{}, err
	}
	defer f.Close()
	p, err := readState(f)
	if err != nil {
		return process{}, fmt.Errorf("read %s: %w", f.Name(), err)
	}
	p.Boot = shim.BootID()
	p.Started = time.Now()
	return p, nil
}

// readState reads runc's state.json only as far as the process fields. The container's
// configuration follows them and is a hundred times larger.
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
		var dst any = new(json.RawMessage)
		switch key {
		case "init_process_pid":
			dst = &p.PID
		case "init_process_start":
			dst = &p.Start
		}
		if err := state.Decode(dst); err != nil {
			return p, err
		}
	}
	if p.PID <= 0 || p.Start == 0 {
		return p, errors.New("runc did not start a process")
	}
	return p, nil
}
