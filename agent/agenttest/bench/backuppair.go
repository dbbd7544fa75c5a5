package main

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"filippo.io/age"
)

// These patterns match the files of volumes, below the data directory of a node.
const (
	directoryVolumes = "persistent/pvc-*"
	mountedVolumes   = "run/volumes/.mirrors/pvc-*@*/data"
)

// A backupPair backs up a lab with skein, and the directory of its only volume with restic.
type backupPair struct {
	lab       *lab
	volume    string
	dir       string // has both destinations
	recipient string
	identity  string // decrypts for recipient
	pages     pageSet
	sftp      *sftpServer // serves dir; nil if the programs write to it directly
	namespace string      // limits skein's backups; may be empty
}

// backupSamples has one value for each backup, in seconds or MB.
type backupSamples struct{ time, stored, memory []float64 }

type backupFigures struct {
	goal          string // for the ratio of the times
	skein, restic backupSamples
	changed       []float64 // the size of the volume's new pages

	agent, mirror []float64 // the peak memory of the process of that kind that used the most
	total         []float64 // the sum of the peaks of the CLI, all agents and all mirror processes
	before        []float64 // the memory of the same processes before the backup
}

func (l *lab) newBackupPair(pattern string) (*backupPair, error) {
	volumes, err := filepath.Glob(filepath.Join("/run/skein/lab", labName, "n*", "data", pattern))
	if err != nil || len(volumes) != 1 {
		return nil, errors.Join(err, fmt.Errorf("found the volumes %v, want one", volumes))
	}
	return l.newPairFor(volumes[0], 0)
}

// newPairFor returns a pair for a directory. If roundTrip is not 0, the destinations are on an SFTP server.
func (l *lab) newPairFor(volume string, roundTrip time.Duration) (*backupPair, error) {
	identity, err := age.GenerateX25519Identity() // a passphrase would add 256 MiB for scrypt
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(l.b.dir, "backups") // skein takes a reused, empty path for a missing disk
	if err != nil {
		return nil, err
	}
	p := &backupPair{
		lab: l, volume: volume, dir: dir, recipient: identity.Recipient().String(),
		identity: identity.String(),
		pages:    pageSet{seed: maphash.MakeSeed(), hashes: map[uint64]struct{}{}},
	}
	if roundTrip > 0 {
		p.sftp, err = startSFTPServer(l.ctx, dir, roundTrip)
		if err != nil {
			return nil, err
		}
	}
	if out, err := p.restic("init").CombinedOutput(); err != nil {
		return nil, fmt.Errorf("restic init: %w: %s", err, out)
	}
	return p, os.Mkdir(filepath.Join(p.dir, "skein"), 0o700)
}

func (p *backupPair) remove() {
	if p.sftp != nil {
		p.sftp.stop()
	}
	_ = os.RemoveAll(p.dir) // temporary
}

// destination returns where a program stores its backups.
func (p *backupPair) destination(program string) string {
	dir := filepath.Join(p.dir, program)
	switch {
	case p.sftp == nil:
		return dir
	case program == "restic": // its URLs are relative to the home directory
		return p.sftp.url + "/" + dir
	}
	return p.sftp.url + dir
}

// environ adds the ssh for the pair's server to an environment.
func (p *backupPair) environ(env []string) []string {
	if p.sftp == nil {
		return env
	}
	return append(slices.Clip(env), "PATH="+p.sftp.bin+":"+os.Getenv("PATH"))
}

func (p *backupPair) restic(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(p.lab.ctx, "restic", args...)
	cmd.Env = append(p.environ(os.Environ()), "RESTIC_PASSWORD=bench", "RESTIC_REPOSITORY="+p.destination("restic"), "RESTIC_CACHE_DIR="+filepath.Join(p.dir, "cache"))
	return cmd
}

func (p *backupPair) skein(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(p.lab.ctx, filepath.Join(p.lab.b.bin, "skein"), args...)
	cmd.Env = p.environ(p.lab.env)
	return cmd
}

// createCommand has --incremental, which earlier releases need.
func (p *backupPair) createCommand() *exec.Cmd {
	args := []string{"backup", "create", p.destination("skein"), "--incremental", "--recipient", p.recipient}
	if p.namespace != "" {
		args = append(args, "-n", p.namespace)
	}
	return p.skein(args...)
}

// backUp runs both programs. It first reads the volume into the page cache. restic runs directly
// afterwards, because reading a large snapshot could evict those pages.
func (p *backupPair) backUp(f *backupFigures) error {
	changed, err := p.pages.add(p.volume)
	if err != nil {
		return err
	}
	f.changed = append(f.changed, float64(changed)/1e6)

	if err := f.restic.measure(p.restic("backup", p.volume), filepath.Join(p.dir, "restic")); err != nil {
		return err
	}
	return p.backUpWithSkein(f)
}

func (p *backupPair) backUpWithSkein(f *backupFigures) error {
	agents, mirrors, err := p.lab.backupProcesses()
	if err != nil {
		return err
	}
	all := slices.Concat(agents, mirrors)
	for _, pid := range all {
		const resetPeak = "5" // see proc_pid_clear_refs(5)
		if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte(resetPeak), 0o600); err != nil {
			return err
		}
	}
	_, before := peaks(all)

	if err := f.skein.measure(p.createCommand(), filepath.Join(p.dir, "skein")); err != nil {
		return err
	}

	cli := f.skein.memory[len(f.skein.memory)-1]
	agent, allAgents := peaks(agents)
	mirror, allMirrors := peaks(mirrors)
	f.agent = append(f.agent, agent)
	if len(mirrors) > 0 {
		f.mirror = append(f.mirror, mirror)
	}
	f.total = append(f.total, cli+allAgents+allMirrors)
	f.before = append(f.before, before)
	return nil
}

// backupProcesses returns the agents and mirror processes, which all may take part in a backup.
func (l *lab) backupProcesses() (agents, mirrors []int, err error) {
	byNode, err := l.agents()
	for node, agent := range byNode {
		agents = append(agents, agent)
		if mirror, err := findProcess(node, "mirror"); err == nil { // a node without copies has none
			mirrors = append(mirrors, mirror)
		}
	}
	return agents, mirrors, err
}

// peaks returns the largest peak memory among processes, and the sum of their peaks.
func peaks(pids []int) (largest, sum float64) {
	for _, pid := range pids {
		peak := peakMemory(pid)
		largest = max(largest, peak)
		sum += peak
	}
	return largest, sum
}

// measure runs a backup command, and adds a sample.
func (s *backupSamples) measure(cmd *exec.Cmd, destination string) error {
	before, err := dirSize(destination)
	if err != nil {
		return err
	}
	var errs strings.Builder
	cmd.Stderr = &errs
	start := time.Now()
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	var peak float64 // polled, because the child's resource usage includes the memory of this process
	for running := true; running; {
		select {
		case err = <-exited:
			running = false
		case <-time.After(10 * time.Millisecond):
			peak = max(peak, peakMemory(cmd.Process.Pid))
		}
	}
	if err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, &errs)
	}
	took := time.Since(start)
	after, err := dirSize(destination)
	s.time = append(s.time, seconds(took))
	s.stored = append(s.stored, float64(after-before)/1e6)
	s.memory = append(s.memory, peak)
	return err
}

// peakMemory returns the peak resident memory of a process in MB, or 0 if the process has exited.
func peakMemory(pid int) float64 {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var kb float64
	_, _ = fmt.Sscan(rest, &kb)
	return kb * 1024 / 1e6
}

func dirSize(dir string) (size int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			size += info.Size()
		}
		return err
	})
	return size, err
}

func (b *bench) reportBackups(name string, f *backupFigures) {
	if len(f.total) == 0 {
		return
	}
	median := func(v []float64) string { return number(slices.Sorted(slices.Values(v))[len(v)/2]) }
	b.report(figure{name: name + ": time", unit: "s", values: f.skein.time, baseline: "restic " + median(f.restic.time) + " s"})

	ratio := figure{name: name + ": time, relative to restic", unit: "times", goal: cmp.Or(f.goal, "1")}
	added := figure{name: name + ": added memory", unit: "MB", goal: "100 MB", baseline: "restic " + median(f.restic.memory) + " MB"}
	for i, total := range f.total {
		ratio.values = append(ratio.values, f.skein.time[i]/f.restic.time[i])
		added.values = append(added.values, total-f.before[i])
	}
	b.report(ratio)
	b.report(added)

	b.report(figure{
		name: name + ": stored", unit: "MB", goal: "about the new pages", values: f.skein.stored,
		baseline: fmt.Sprintf("restic %s MB; new pages %s MB", median(f.restic.stored), median(f.changed)),
	})
	b.report(figure{name: name + ": CLI memory", unit: "MB", values: f.skein.memory, baseline: "restic " + median(f.restic.memory) + " MB"})
	b.report(figure{name: name + ": agent memory", unit: "MB", values: f.agent})
	b.report(figure{name: name + ": mirror process memory", unit: "MB", values: f.mirror})
	b.report(figure{
		name: name + ": memory of all processes", unit: "MB", values: f.total,
		baseline: fmt.Sprintf("%s MB before the backup; restic %s MB", median(f.before), median(f.restic.memory)),
	})
}

// A pageSet has the hashes of the pages that a directory's files have contained.
type pageSet struct {
	seed   maphash.Seed
	hashes map[uint64]struct{}
}

// add reads a directory, and returns the size of the pages that the set did not have.
func (s *pageSet) add(dir string) (added int64, err error) {
	page := make([]byte, databasePage)
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		var f *os.File
		if err == nil && entry.Type().IsRegular() {
			f, err = os.Open(path)
		}
		if f == nil {
			return ignoreDeleted(err)
		}
		defer f.Close()
		for {
			n, err := io.ReadFull(f, page)
			sum := maphash.Bytes(s.seed, page[:n])
			if _, ok := s.hashes[sum]; !ok {
				s.hashes[sum] = struct{}{}
				added += int64(n)
			}
			if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
				return nil
			} else if err != nil {
				return err
			}
		}
	})
	return added, err
}

func ignoreDeleted(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
