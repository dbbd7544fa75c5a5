package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	refs "github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	fewProjects  = 30
	manyProjects = 100

	servicesPerProject = 2
	volumesPerProject  = 3

	serverNode    = "n1"
	serverSamples = 3 // of each figure, all from one installation
	// setupApplies is the number of projects that are created at a time.
	setupApplies = 4
	// serverWindow is the length of one idle sample. Together, the samples cover the work that is done
	// once a minute.
	serverWindow = time.Minute / serverSamples
	// powerOffTime lets the kernel finish deleting the network namespaces of a server that was killed.
	powerOffTime = 2 * time.Second

	sleeperImage = "localhost/sleeper:v1"
)

// The systems that are compared.
const (
	systemDocker      = "docker"
	systemDirectories = "directories" // skein with directory volumes
	systemDefault     = "default"     // skein with the volumes of a new cluster
)

// serverProject is the Compose file of every project. The argument is its version.
const serverProject = `
services:
  app:
    image: ` + sleeperImage + `
    restart: always
    environment: {VERSION: "%d"}
    volumes: ["config:/config", "files:/files"]
  db:
    image: ` + sleeperImage + `
    restart: always
    volumes: ["data:/data"]
volumes: {config: {}, files: {}, data: {}}
`

// A server is a single host that runs Compose projects, and has the sleeper image.
type server interface {
	// apply creates or updates a project, and waits until its services run.
	apply(project, file string) error
	// status runs the command that gives an overview of all projects.
	status() error
	// running returns the number of services that the system reports as running.
	running() (int, error)
	dataDir() string
	// processes returns the PIDs of the system's own processes.
	processes() ([]int, error)
	// powerOff kills all processes, and discards their mounts and the state of the network.
	powerOff() error
	powerOn() error
	down()
}

// A serverRun is one system with its projects and its samples.
type serverRun struct {
	server

	system    string
	labName   string // is part of the cgroup path of every service
	projects  int
	emptyDisk float64 // MB in dataDir before the first project

	create, unchanged, changed, overview []float64
	cpu, anonymous, pss, threads, disk   []float64
	boot                                 []float64
}

// oneServer returns a chapter that measures one server with many small Compose projects, with skein
// and with Docker Compose. The systems are set up in turn, idle at the same time, and boot in turn.
func oneServer(projects int) func(context.Context, *bench) error {
	return func(ctx context.Context, b *bench) error {
		archive, err := buildSleeper(ctx, b.dir)
		if err != nil {
			return err
		}

		var runs []*serverRun
		defer func() { b.reportServers(projects, runs) }() // partial results on failure
		samples := min(b.runs, serverSamples)
		for system := range strings.SplitSeq(b.systems, ",") {
			r, err := b.startServer(ctx, system, archive)
			if err != nil {
				return fmt.Errorf("start %s: %w", system, err)
			}
			defer r.down()
			r.projects = projects
			runs = append(runs, r)

			if err := r.setUp(ctx, b.dir, samples); err != nil {
				return fmt.Errorf("set up %s: %w", system, err)
			}
		}

		if err := sampleIdleServers(ctx, runs, samples); err != nil {
			return err
		}
		return measureBoots(ctx, runs, samples)
	}
}

// buildSleeper returns the path of an archive with the image of the program in ./sleeper.
func buildSleeper(ctx context.Context, dir string) (string, error) {
	img, err := buildImage(ctx, dir, "sleeper")
	if err != nil {
		return "", err
	}
	archive := filepath.Join(dir, "sleeper.tar")
	return archive, tarball.WriteToFile(archive, refs.MustParseReference(sleeperImage), img)
}

// startServer starts a system without projects. The caller must call down.
func (b *bench) startServer(ctx context.Context, system, archive string) (*serverRun, error) {
	r := &serverRun{system: system, labName: fmt.Sprintf("sv%d%.3s", b.port, system)}
	var err error
	switch system {
	case systemDocker:
		r.server, err = startDockerServer(ctx, r.labName, archive)
	case systemDirectories, systemDefault:
		r.server, err = b.startSkeinServer(ctx, r.labName, archive, system == systemDefault)
	default:
		err = errors.New("unknown system")
	}
	return r, err
}

// setUp creates the projects, and measures the commands on the full server.
func (r *serverRun) setUp(ctx context.Context, dir string, samples int) error {
	first, err := writeServerProject(dir, 1)
	if err != nil {
		return err
	}
	second, err := writeServerProject(dir, 2)
	if err != nil {
		return err
	}
	r.emptyDisk, err = allocatedMB(ctx, r.dataDir())
	if err != nil {
		return err
	}

	start := time.Now()
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(setupApplies)
	for i := samples; i < r.projects && groupCtx.Err() == nil; i++ {
		group.Go(func() error { return r.apply(projectName(i), first) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "bench: %s created %d projects in %.0f s\n", r.system, r.projects-samples, time.Since(start).Seconds())

	for i := range samples {
		steps := []struct {
			values *[]float64
			do     func() error
		}{
			{&r.create, func() error { return r.apply(projectName(i), first) }},
			{&r.unchanged, func() error { return r.apply(projectName(i), first) }},
			{&r.changed, func() error { return r.apply(projectName(i), second) }},
			{&r.overview, r.status},
		}
		for _, step := range steps {
			took, err := timed(step.do)
			if err != nil {
				return err
			}
			*step.values = append(*step.values, millis(took))
		}
	}
	return nil
}

func writeServerProject(dir string, version int) (string, error) {
	file := filepath.Join(dir, fmt.Sprintf("server-v%d", version), "compose.yaml")
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return "", err
	}
	return file, os.WriteFile(file, fmt.Appendf(nil, serverProject, version), 0o600)
}

// measureBoots cuts the power of all servers, and then boots one at a time. They take turns, because
// the speed of a shared host changes within minutes.
func measureBoots(ctx context.Context, runs []*serverRun, samples int) error {
	for _, r := range runs {
		if err := r.powerOff(); err != nil {
			return fmt.Errorf("power off %s: %w", r.system, err)
		}
	}
	for range samples {
		for _, r := range runs {
			if err := r.measureBoot(ctx); err != nil {
				return fmt.Errorf("boot %s: %w", r.system, err)
			}
		}
	}
	return nil
}

// measureBoot measures the time from power-on until the last service runs, and cuts the power again.
// The host's page cache stays warm for all systems.
func (r *serverRun) measureBoot(ctx context.Context) error {
	if !sleep(ctx, powerOffTime) {
		return ctx.Err()
	}

	services := r.projects * servicesPerProject
	start := time.Now()
	if err := r.powerOn(); err != nil {
		return err
	}
	last, err := awaitSleepers(ctx, r.labName, services)
	if err != nil {
		return err
	}
	r.boot = append(r.boot, seconds(last.Sub(start)))

	err = pollUntil(ctx, "wait for the services' status", func() (bool, error) {
		running, err := r.running()
		return running == services, err
	})
	if err != nil {
		return err
	}
	return r.powerOff()
}

// awaitSleepers waits until n sleepers run in a lab, and returns the time at which the last started.
func awaitSleepers(ctx context.Context, labName string, n int) (last time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for {
		// The sleepers record the time, so a long interval costs no precision.
		if !sleep(ctx, time.Second) {
			return last, fmt.Errorf("wait for %d services: %w", n, ctx.Err())
		}
		starts := sleeperStarts(labName)
		if len(starts) == n {
			return slices.MaxFunc(starts, time.Time.Compare), nil
		}
	}
}

// sleeperStarts returns the start time of every sleeper in a lab.
func sleeperStarts(labName string) []time.Time {
	var starts []time.Time
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, dir := range processes {
		name, _ := os.ReadFile(filepath.Join(dir, "comm")) // empty if it has exited
		var started int64
		if _, err := fmt.Sscanf(string(name), "@%d", &started); err != nil {
			continue
		}
		cgroups, _ := os.ReadFile(filepath.Join(dir, "cgroup"))
		if strings.Contains(string(cgroups), labName+"/") {
			starts = append(starts, time.UnixMilli(started))
		}
	}
	return starts
}

// deleteServerNetwork deletes the network namespace of a server without processes, and with it the
// bridges, routes and firewall rules.
func deleteServerNetwork(ctx context.Context, labName string) error {
	namespace := filepath.Base(place.Node(labName, serverNode).Path)
	// The kernel would delete the link only later, and the next one has the same name.
	if err := runQuiet(ctx, "ip", "-n", namespace, "link", "delete", "eth0"); err != nil {
		return err
	}
	return runQuiet(ctx, "ip", "netns", "delete", namespace)
}
