package power

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
)

// Check validates the contents of dir after a power loss, given the program's output up to that
// point.
type Check func(dir, output string) error

// Survives runs a program and simulates a power loss at each of its syncs and after it exits. At
// each of those points it calls check on several disk states: with none of the unsynced data, with
// all of it, and with a number of random subsets given by torn. It returns the crash points and the
// errors from check.
func Survives(workload Workload, torn int, check Check) (cuts []string, failures []error, err error) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	sem := make(chan struct{}, 6) // checks mostly wait for the disk
	workload.OnSync = func(d *Crash) {
		if d.At != "" {
			cuts = append(cuts, d.At)
		}
		for _, state := range d.states(torn) {
			sem <- struct{}{}
			dir, err := state.put()
			wg.Go(func() {
				defer func() { <-sem }()
				if err := state.check(dir, err, check); err != nil {
					mu.Lock()
					defer mu.Unlock()
					failures = append(failures, err)
				}
			})
		}
	}
	end, err := Run(workload)
	if err == nil {
		workload.OnSync(end)
	}
	wg.Wait()
	return cuts, failures, err
}

// Verify calls check on the possible disk states of this crash, as Survives does, and returns the
// errors.
func (d *Crash) Verify(torn int, check Check) (failures []error) {
	for _, state := range d.states(torn) {
		dir, err := state.put()
		if err := state.check(dir, err, check); err != nil {
			failures = append(failures, err)
		}
	}
	return failures
}

// diskState is one possible state of the disk after a crash.
type diskState struct {
	crash *Crash
	kind  string
	write func(dir string) error
}

func (d *Crash) states(torn int) []diskState {
	all := []diskState{{d, "lost", d.Disk.Lost}, {d, "kept", d.Disk.Kept}}
	rng := rand.New(rand.NewPCG(uint64(d.Cut), 1))
	for range torn {
		all = append(all, diskState{d, "torn", func(dir string) error { return d.Disk.Torn(dir, rng) }})
	}
	return all
}

// put writes the state to a new temporary directory.
func (r diskState) put() (dir string, err error) {
	if dir, err = os.MkdirTemp("", "power-"); err != nil {
		return "", err
	}
	return dir, r.write(filepath.Join(dir, "left"))
}

// check validates the directory that put wrote, and then removes it.
func (r diskState) check(dir string, err error, check Check) error {
	if err == nil {
		err = check(filepath.Join(dir, "left"), r.crash.Output)
	}
	if dir != "" {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	if err != nil {
		return fmt.Errorf("%s, unsynced %s, after %q: %w", cmp.Or(r.crash.At, "at the end"), r.kind, r.crash.Output, err)
	}
	return nil
}
