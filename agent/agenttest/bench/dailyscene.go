package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// maxSilence is how long a command may run without any output, with some room for its start.
const maxSilence = 2500 * time.Millisecond

// A dailyScene is a project, and the commands that a user runs in its directory.
type dailyScene struct {
	name    string
	project string // the name of the directory
	compose string

	first []dailyStep // run once
	steps []dailyStep // run for each sample, and leave the project as they found it
	last  []dailyStep // run once
}

// A dailyStep is a command of skein, and the same command of Docker if there is one.
type dailyStep struct {
	name          string // replaces skein's command in the figure's name
	skein, docker string
	goal          string
	exitCode      int // of skein's command

	// The following are not timed.
	generate func(*dailyBench) error // writes an input for both systems
	before   string                  // a shell script, run in each system's project
}

// stepSamples holds the runs of a step.
type stepSamples struct {
	skein, docker []float64 // in milliseconds
	silence       time.Duration
}

// measureScene runs a scene's steps, with each system in turn. It continues after a failed step.
func (d *dailyBench) measureScene(scene dailyScene) error {
	if !d.b.scenes.MatchString(scene.name) {
		return nil
	}
	return errors.Join(
		d.measureSteps(scene, scene.first, 1),
		d.measureSteps(scene, scene.steps, d.samples()),
		d.measureSteps(scene, scene.last, 1),
	)
}

func (d *dailyBench) measureSteps(scene dailyScene, steps []dailyStep, runs int) error {
	var failures []error
	samples := make([]stepSamples, len(steps))
	for range runs {
		for i, step := range steps {
			failures = append(failures, d.measureStep(scene, step, &samples[i]))
		}
		if d.ctx.Err() != nil {
			return d.ctx.Err()
		}
	}

	for i, step := range steps {
		d.b.report(samples[i].figure(scene, step))
	}
	return errors.Join(failures...)
}

func (d *dailyBench) measureStep(scene dailyScene, step dailyStep, samples *stepSamples) error {
	if step.generate != nil {
		if err := step.generate(d); err != nil {
			return err
		}
	}

	own, err := d.runStep(d.skein, scene, step)
	if err != nil {
		return err
	}
	samples.skein = append(samples.skein, millis(own.took))
	samples.silence = max(samples.silence, own.silence)

	if step.docker == "" {
		return nil
	}
	other, err := d.runStep(d.docker, scene, step)
	if err != nil {
		return err
	}
	samples.docker = append(samples.docker, millis(other.took))
	return nil
}

func (d *dailyBench) runStep(system *dailySystem, scene dailyScene, step dailyStep) (commandRun, error) {
	dir, err := system.writeProject(scene.project, scene.compose)
	if err != nil {
		return commandRun{}, err
	}

	if step.before != "" {
		script := exec.CommandContext(d.ctx, "sh", "-ec", step.before)
		script.Dir = dir
		script.Stderr = os.Stderr
		if err := script.Run(); err != nil {
			return commandRun{}, fmt.Errorf("%s: %w", step.before, err)
		}
	}

	// The previous command's cleanup would slow this one.
	const pause = 200 * time.Millisecond
	if !sleep(d.ctx, pause) {
		return commandRun{}, d.ctx.Err()
	}

	run, err := system.run(d.ctx, dir, strings.ReplaceAll(system.commandOf(step), recipientWord, d.recipient))
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == step.exitCode {
		return run, nil
	}
	return run, err
}

func (s stepSamples) figure(scene dailyScene, step dailyStep) figure {
	var notes []string
	if len(s.docker) > 0 {
		notes = append(notes, relativeToDocker(s.skein, s.docker))
	}
	if s.silence > maxSilence {
		notes = append(notes, "silent for "+number(seconds(s.silence))+" s")
	}

	return figure{
		name:     scene.name + ": " + cmp.Or(step.name, strings.TrimPrefix(step.skein, "skein ")),
		unit:     "ms",
		goal:     step.goal,
		values:   s.skein,
		baseline: strings.Join(notes, "; "),
	}
}
