package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	dailyProjects = 3
	dailySamples  = 3
)

// A dailyBench has one server with skein and one with Docker, which run the same projects.
type dailyBench struct {
	b         *bench
	ctx       context.Context
	dir       string // has the files that both systems read
	toolbox   string // path of the archive with toolboxImage
	recipient string // public key of the backups

	lab           *lab
	skein, docker *dailySystem
	projects      int // on each server
}

// daily times the commands of the guides and the pages of the dashboard, on an empty server, with
// large inputs and on a full server. Docker Compose runs each command that it has.
func daily(ctx context.Context, b *bench) error {
	d := &dailyBench{b: b, ctx: ctx, dir: filepath.Join(b.dir, "daily")}
	defer func() { _ = os.RemoveAll(d.dir) }() // temporary
	if err := d.writeSharedFiles(); err != nil {
		return err
	}

	return errors.Join(d.compare(), d.measureCreation())
}

func (d *dailyBench) samples() int { return min(d.b.runs, dailySamples) }

func (d *dailyBench) compare() error {
	stopSkein, err := d.startSkein()
	if err != nil {
		return err
	}
	defer stopSkein()

	stopDocker, err := d.startDocker()
	if err != nil {
		return err
	}
	defer stopDocker()

	failures := []error{d.measureServer(dailyProjects)}
	for _, scene := range largeScenes {
		failures = append(failures, d.measureScene(scene))
	}
	return errors.Join(append(failures, d.measureServer(manyProjects))...)
}

// measureServer adds projects until the servers have the given number, and uses one of them.
func (d *dailyBench) measureServer(projects int) error {
	scene := serverScene(projects)
	if !d.b.scenes.MatchString(scene.name) {
		return nil
	}

	// The scene creates the last project.
	for _, system := range []*dailySystem{d.skein, d.docker} {
		if err := system.createProjects(d.ctx, d.projects, projects-1); err != nil {
			return err
		}
	}
	d.projects = projects - 1

	return errors.Join(d.measureScene(scene), d.measureOutages(scene.name), d.measurePages(scene.name))
}

// measureCreation compares the times that new servers need for few and for many projects.
func (d *dailyBench) measureCreation() error {
	if !d.b.scenes.MatchString("creation") {
		return nil
	}

	few := figure{name: fmt.Sprintf("creation: %d projects", fewProjects), unit: "s"}
	many := figure{name: fmt.Sprintf("creation: %d projects", manyProjects), unit: "s"}
	ratio := figure{name: fmt.Sprintf("creation: %d projects, relative to %d", manyProjects, fewProjects), unit: "times", goal: "3.5"}
	for range d.samples() {
		first, all, err := d.timeCreation()
		if err != nil {
			return err
		}
		few.values = append(few.values, seconds(first))
		many.values = append(many.values, seconds(all))
		ratio.values = append(ratio.values, seconds(all)/seconds(first))
	}

	d.b.report(few)
	d.b.report(many)
	d.b.report(ratio)
	return nil
}

// timeCreation returns the times after which a new server has fewProjects and manyProjects.
func (d *dailyBench) timeCreation() (few, many time.Duration, _ error) {
	stop, err := d.startSkein()
	if err != nil {
		return 0, 0, err
	}
	defer stop()

	start := time.Now()
	if err := d.skein.createProjects(d.ctx, 0, fewProjects); err != nil {
		return 0, 0, err
	}
	few = time.Since(start)

	err = d.skein.createProjects(d.ctx, fewProjects, manyProjects)
	return few, time.Since(start), err
}

// createProjects starts copies of smallProject with the numbers from first up to end.
func (s *dailySystem) createProjects(ctx context.Context, first, end int) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(setupApplies)
	for i := first; i < end && groupCtx.Err() == nil; i++ {
		group.Go(func() error {
			dir, err := s.writeProject(projectName(i), smallProject)
			if err != nil {
				return err
			}
			_, err = s.run(groupCtx, dir, s.commandOf(applyStep("")))
			return err
		})
	}
	return group.Wait()
}
