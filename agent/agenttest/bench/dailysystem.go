package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// A dailySystem runs the commands of skein or of Docker.
type dailySystem struct {
	dir       string            // has a directory for each project
	programs  map[string]string // absolute paths, by the first word of a command
	env       []string
	site      visitedSite            // of siteProject
	commandOf func(dailyStep) string // is empty if the system has no such command
}

// startSkein starts a new server with default settings.
func (d *dailyBench) startSkein() (stop func(), _ error) {
	cli, err := filepath.Abs(filepath.Join(d.b.bin, "skein"))
	if err != nil {
		return nil, err
	}
	d.lab, err = d.b.startLab(d.ctx, 1)
	if err != nil {
		return nil, err
	}
	if err := (skeinServer{d.lab}).prepare(d.toolbox, true); err != nil {
		d.lab.down()
		return nil, err
	}

	d.skein = &dailySystem{
		dir:       filepath.Join(d.dir, "skein"),
		programs:  map[string]string{"skein": cli},
		env:       d.lab.env,
		site:      visitedSite{from: place.Node(d.lab.name, "switch"), url: "http://" + releaseAddress + ":" + sitePort},
		commandOf: func(step dailyStep) string { return step.skein },
	}
	return d.lab.down, nil
}

func (d *dailyBench) startDocker() (stop func(), _ error) {
	cli, err := exec.LookPath("docker")
	if err != nil {
		return nil, err
	}
	compose, err := filepath.Abs(composeProgram)
	if err != nil {
		return nil, err
	}

	const name = "dailydocker"
	engine, err := startDockerServer(d.ctx, name, d.toolbox)
	if err != nil {
		return nil, err
	}

	d.docker = &dailySystem{
		dir:       filepath.Join(d.dir, "docker"),
		programs:  map[string]string{"docker": cli, "docker-compose": compose},
		env:       dockerClientEnv(engine.dataDir()),
		site:      visitedSite{from: place.Node(name, serverNode), url: "http://" + dockerAddress(serverNode) + ":" + sitePort},
		commandOf: func(step dailyStep) string { return step.docker },
	}
	return engine.down, nil
}

// writeProject creates the directory of a project with its Compose file.
func (s *dailySystem) writeProject(name, content string) (dir string, _ error) {
	dir = filepath.Join(s.dir, name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	return dir, os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte(content), 0o644)
}

// A commandRun describes one run of a command.
type commandRun struct {
	took    time.Duration
	silence time.Duration // the longest time without output
}

// run runs a command in a directory, with its output in a pipe.
func (s *dailySystem) run(ctx context.Context, dir, command string) (commandRun, error) {
	words := strings.Fields(command)
	cmd := exec.CommandContext(ctx, s.programs[words[0]], words[1:]...)
	cmd.Dir = dir
	cmd.Env = s.env

	start := time.Now()
	out := &timedOutput{last: start}
	cmd.Stdout = out
	cmd.Stderr = out
	err := cmd.Run()
	run := commandRun{took: time.Since(start), silence: max(out.silence, time.Since(out.last))}
	if err != nil {
		return run, fmt.Errorf("%s: %w: %s", command, err, out.tail)
	}
	return run, nil
}

// timedOutput records the pauses and the end of a command's output.
type timedOutput struct {
	last    time.Time
	silence time.Duration
	tail    []byte
}

func (o *timedOutput) Write(p []byte) (int, error) {
	o.silence = max(o.silence, time.Since(o.last))
	o.last = time.Now()

	const kept = 1000
	o.tail = append(o.tail, p[max(0, len(p)-kept):]...)
	o.tail = o.tail[max(0, len(o.tail)-kept):]
	return len(p), nil
}
