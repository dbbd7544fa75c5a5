package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// processUsage is the resource usage of a process, or the sum for several.
type processUsage struct {
	cpu            time.Duration
	anonymous, pss float64 // MB
	threads        int
}

func (u processUsage) plus(v processUsage) processUsage {
	return processUsage{u.cpu + v.cpu, u.anonymous + v.anonymous, u.pss + v.pss, u.threads + v.threads}
}

// A serverUsage is the usage of a system's own processes at one time.
type serverUsage struct {
	at        time.Time
	processes map[int]processUsage
	programs  map[int]string
}

// sampleIdleServers samples all servers during the same windows.
func sampleIdleServers(ctx context.Context, runs []*serverRun, samples int) error {
	if !sleep(ctx, idleSettle) {
		return ctx.Err()
	}

	history := map[*serverRun][]serverUsage{}
	for i := range samples + 1 {
		if i > 0 && !sleep(ctx, serverWindow) {
			return ctx.Err()
		}
		for _, r := range runs {
			usage, err := readServerUsage(r)
			if err != nil {
				return fmt.Errorf("read the usage of %s: %w", r.system, err)
			}
			history[r] = append(history[r], usage)
		}
	}

	for _, r := range runs {
		if err := r.recordIdle(ctx, history[r]); err != nil {
			return fmt.Errorf("%s: %w", r.system, err)
		}
	}
	return nil
}

// recordIdle adds a sample for each pair of consecutive readings, and prints each program's share.
func (r *serverRun) recordIdle(ctx context.Context, readings []serverUsage) error {
	if running := len(sleeperStarts(r.labName)); running != r.projects*servicesPerProject {
		return fmt.Errorf("%d services are running in %d projects", running, r.projects)
	}

	for i, after := range readings[1:] {
		before := readings[i]
		var total processUsage
		for _, u := range after.since(before) {
			total = total.plus(u)
		}
		r.cpu = append(r.cpu, 100*total.cpu.Seconds()/after.at.Sub(before.at).Seconds())
		r.anonymous = append(r.anonymous, total.anonymous)
		r.pss = append(r.pss, total.pss)
		r.threads = append(r.threads, float64(total.threads))
	}

	first := readings[0]
	last := readings[len(readings)-1]
	programs := last.since(first)
	for _, program := range slices.Sorted(maps.Keys(programs)) {
		u := programs[program]
		percent := 100 * u.cpu.Seconds() / last.at.Sub(first.at).Seconds()
		fmt.Fprintf(os.Stderr, "bench: %s, %s: %.2f %% of a core, %.1f MB anonymous, %.1f MB PSS, %d threads\n",
			r.system, program, percent, u.anonymous, u.pss, u.threads)
	}

	disk, err := allocatedMB(ctx, r.dataDir())
	if err != nil {
		return err
	}
	r.disk = append(r.disk, disk-r.emptyDisk)
	return nil
}

// since returns the usage by program, with the CPU time that was used after an earlier reading.
func (s serverUsage) since(earlier serverUsage) map[string]processUsage {
	programs := map[string]processUsage{}
	for pid, u := range s.processes {
		u.cpu -= earlier.processes[pid].cpu
		program := s.programs[pid]
		programs[program] = programs[program].plus(u)
	}
	return programs
}

func readServerUsage(s server) (serverUsage, error) {
	pids, err := s.processes()
	if err != nil {
		return serverUsage{}, err
	}

	usage := serverUsage{at: time.Now(), processes: map[int]processUsage{}, programs: map[int]string{}}
	for _, pid := range pids {
		cpu, cpuErr := cpuTime(pid)
		m, memoryErr := memory(pid)
		threads, threadsErr := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
		cmdline, cmdlineErr := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		if _, err := os.Stat(fmt.Sprintf("/proc/%d/exe", pid)); err != nil {
			continue // it has exited
		}
		if err := errors.Join(cpuErr, memoryErr, threadsErr, cmdlineErr); err != nil {
			return serverUsage{}, err
		}
		usage.processes[pid] = processUsage{cpu: cpu, anonymous: m["Anonymous"], pss: m["Pss"], threads: len(threads)}
		usage.programs[pid] = programName(string(cmdline))
	}
	return usage, nil
}

// programName returns the program in the content of /proc/PID/cmdline, with its subcommand if any.
func programName(cmdline string) string {
	program, args, _ := strings.Cut(cmdline, "\x00")
	program = filepath.Base(program)
	subcommand, _, _ := strings.Cut(args, "\x00")
	if subcommand == "" || strings.ContainsAny(subcommand[:1], "-/") {
		return program
	}
	return program + " " + subcommand
}

// allocatedMB returns the disk space of the files in a directory, without mounted file systems.
func allocatedMB(ctx context.Context, dir string) (float64, error) {
	out, err := exec.CommandContext(ctx, "du", "--summarize", "--one-file-system", "--block-size=1", dir).Output()
	var bytes float64
	// du also fails if a file is deleted during its walk, but then still prints the sum.
	if _, scanErr := fmt.Sscan(string(out), &bytes); scanErr != nil {
		return 0, fmt.Errorf("measure %s: %w", dir, errors.Join(err, scanErr))
	}
	return bytes / 1e6, nil
}
