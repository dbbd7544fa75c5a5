package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// restoreRuns is the number of restores with each program.
const restoreRuns = 3

// measureRestores restores the newest backup of filesManifest with both programs in turn. Each run first
// deletes the Pod and its data, so that the restores need no further disk space.
func (b *bench) measureRestores(p *backupPair, name string) error {
	saved, err := dirSize(p.volume)
	if err != nil {
		return err
	}

	var figures restoreFigures
	defer b.reportRestores(name+"restore", &figures) // report partial results on failure

	var times restoreTimes
	for range restoreRuns {
		if err := p.lab.purgeFiles(); err != nil {
			return err
		}
		restic, err := p.restoreWithRestic(saved)
		if err != nil {
			return err
		}
		times, err = p.restoreWithSkein(saved)
		if err != nil {
			return err
		}
		figures.add(times, restic)
	}

	// Only the last run waits for the mirror, because that can take as long as the restore.
	if _, err := p.lab.awaitInSync(1, 1); err != nil {
		return err
	}
	figures.mirrored = []float64{seconds(time.Since(times.start))}
	return nil
}

// restoreFigures has one value for each run, in seconds from the start of the command.
type restoreFigures struct {
	running, exited, mirrored  []float64
	resticExited, resticSynced []float64
}

func (f *restoreFigures) add(skein restoreTimes, restic resticTimes) {
	f.running = append(f.running, seconds(skein.running))
	f.exited = append(f.exited, seconds(skein.exited))
	f.resticExited = append(f.resticExited, seconds(restic.exited))
	f.resticSynced = append(f.resticSynced, seconds(restic.synced))
}

func (b *bench) reportRestores(name string, f *restoreFigures) {
	ratio := figure{name: name + ": time, relative to restic with a sync", unit: "times", goal: "1.2"}
	for i, running := range f.running {
		ratio.values = append(ratio.values, running/f.resticSynced[i])
	}

	b.report(figure{name: name + ": until the Pod runs", unit: "s", values: f.running})
	b.report(figure{name: name + ": restic with a sync", unit: "s", values: f.resticSynced})
	b.report(figure{name: name + ": restic without a sync", unit: "s", values: f.resticExited})
	b.report(ratio)
	b.report(figure{name: name + ": until the command exits", unit: "s", values: f.exited})
	b.report(figure{name: name + ": until the mirror is in sync", unit: "s", values: f.mirrored})
}

// purgeFiles deletes the Pod of filesManifest, and waits until no node has its data.
func (l *lab) purgeFiles() error {
	if _, err := l.skein("delete", "pod", "files"); err != nil {
		return err
	}
	if _, err := l.skein("volume", "rm", "data", "--now", "--yes"); err != nil {
		return err
	}

	_, err := l.awaitInSync(0, 0)
	return err
}

// resticTimes are the time of the command, and that until its files are durable.
type resticTimes struct{ exited, synced time.Duration }

func (p *backupPair) restoreWithRestic(saved int64) (times resticTimes, err error) {
	target := filepath.Join(p.dir, "restored")
	defer func() { _ = os.RemoveAll(target) }()
	if err := p.settle("restic"); err != nil {
		return times, err
	}

	start := time.Now()
	if out, err := p.restic("restore", "latest", "--target", target).CombinedOutput(); err != nil {
		return times, fmt.Errorf("restic restore: %w: %s", err, out)
	}
	times.exited = time.Since(start)
	if err := syncDisk(target); err != nil {
		return times, err
	}
	times.synced = time.Since(start)

	return times, checkRestoredSize(target, saved)
}

// restoreTimes are measured from the start of the command, which watches a running Pod for a second.
type restoreTimes struct {
	start           time.Time
	running, exited time.Duration
}

// A restoreOutput records when a restore reports that the Pod of filesManifest runs.
type restoreOutput struct {
	text    []byte
	running time.Time
}

func (o *restoreOutput) Write(b []byte) (int, error) {
	o.text = append(o.text, b...)
	if o.running.IsZero() && bytes.Contains(o.text, []byte("pod/files is running")) {
		o.running = time.Now()
	}
	return len(b), nil
}

// restoreCommand prepares a restore of skein's newest backup.
func (p *backupPair) restoreCommand(flags ...string) (*exec.Cmd, error) {
	key := filepath.Join(p.dir, "identity")
	if err := os.WriteFile(key, []byte(p.identity), 0o600); err != nil {
		return nil, err
	}

	args := []string{"backup", "restore", p.destination("skein"), "--identity-file", key}
	return p.skein(append(args, flags...)...), p.settle("skein")
}

func (p *backupPair) restoreWithSkein(saved int64) (times restoreTimes, err error) {
	cmd, err := p.restoreCommand()
	if err != nil {
		return times, err
	}

	var out restoreOutput
	cmd.Stdout = &out
	cmd.Stderr = &out

	times.start = time.Now()
	if err := cmd.Run(); err != nil || out.running.IsZero() {
		return times, errors.Join(err, fmt.Errorf("the restore has not started the Pod: %s", out.text))
	}
	times.running = out.running.Sub(times.start)
	times.exited = time.Since(times.start)

	volumes, err := filepath.Glob(filepath.Join("/run/skein/lab", labName, "n*", "data", mountedVolumes))
	if err != nil || len(volumes) != 1 {
		return times, errors.Join(err, fmt.Errorf("found the restored volumes %v, want one", volumes))
	}
	return times, checkRestoredSize(volumes[0], saved)
}

// settle reads a program's repository into the page cache, and waits for all earlier writes.
func (p *backupPair) settle(program string) error {
	err := filepath.WalkDir(filepath.Join(p.dir, program), func(path string, entry os.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			_, err = os.ReadFile(path)
		}
		return err
	})
	if err != nil {
		return err
	}
	return syncDisk(p.dir)
}

func syncDisk(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()

	return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd())))
}

func checkRestoredSize(dir string, saved int64) error {
	size, err := dirSize(dir)
	if err == nil && size != saved {
		return fmt.Errorf("%s has %d bytes, but %d were saved", dir, size, saved)
	}
	return err
}
