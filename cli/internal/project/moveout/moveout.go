// Package moveout implements "skein down --to-docker". It selects the projects, plans their move and
// prepares Docker while skein still serves. Package handover then switches.
package moveout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/reservation"
	"github.com/skein-dev/skein/cli/internal/releasewatch"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// A Request is the part of the command line that options.Options lacks.
type Request struct {
	// Project is the selected namespace. If it is empty, all projects that came from this host's Docker move.
	Project string
	DryRun  bool
	Confirm func(question string) error
	// Detach makes the command outlive its terminal, whose connection may pass through a service that stops.
	Detach func()
}

// A command is one run of "down --to-docker".
type command struct {
	*handover.Host
	Request
	opt     *options.Options
	cluster *client.Cluster
	compose composeRunner // nil if the host has no "docker compose"

	pods    []corev1.Pod // of all namespaces
	planned []*plan      // of all groups, so far
}

// Run moves projects to Docker, or continues their move.
func Run(ctx context.Context, opt *options.Options, cluster *client.Cluster, host *handover.Host, req Request) error {
	c := &command{Host: host, Request: req, opt: opt, cluster: cluster}
	selected, err := c.selectProjects(ctx)
	if err != nil || len(selected) == 0 {
		return err
	}

	if !req.DryRun {
		release, err := dockerjournal.Hold(ctx, cluster, slices.Concat(selected...)...)
		if err != nil {
			return err
		}
		defer release()
	}

	var groups []*group
	for _, namespaces := range selected {
		g, err := c.readGroup(ctx, namespaces)
		if err != nil {
			return err
		}
		defer g.close(ctx)
		groups = append(groups, g)
	}

	// An unfinished move has left its projects stopped, so it must not wait for the plans of others, or fail with them.
	failures := c.continueMoves(ctx, groups)
	hasWaiting := slices.ContainsFunc(groups, func(g *group) bool { return len(g.waiting) > 0 })
	if hasWaiting && ctx.Err() == nil {
		failures = append(failures, c.planAndMove(ctx, groups)...)
	}
	return clierr.Join(failures)
}

// A group is a set of projects that share networks.
type group struct {
	unfinished []*dockerproject.Project // if their move has already begun
	waiting    []*dockerproject.Project // the others; the Generation is 0 if a project has no record
	plans      []*plan
	staying    []error // why others of the group cannot move

	reservations []*reservation.Reservation
}

func (g *group) close(ctx context.Context) {
	for _, r := range g.reservations {
		r.Close(ctx)
	}
}

func (c *command) readGroup(ctx context.Context, namespaces []string) (*group, error) {
	g := &group{}
	for _, namespace := range namespaces {
		record, err := dockerjournal.Get(ctx, c.cluster, namespace)
		if err != nil {
			return nil, err
		}

		if hasBegun(record) {
			g.unfinished = append(g.unfinished, record)
		} else {
			g.waiting = append(g.waiting, cmp.Or(record, &dockerproject.Project{Namespace: namespace}))
		}
	}
	return g, nil
}

// continueMoves asks no question, because a move that has begun was confirmed.
func (c *command) continueMoves(ctx context.Context, groups []*group) (failures []error) {
	for _, g := range groups {
		if len(g.unfinished) == 0 || ctx.Err() != nil {
			continue
		}

		c.printUnfinished(g)
		if c.DryRun {
			continue
		}

		c.Detach()
		err := c.continueMove(ctx, g.unfinished)
		if kept, ok := errors.AsType[handover.FallbackError](err); ok && kept.NeedsMoveOut {
			c.Printf("Docker's containers no longer fit what skein runs, so the move creates new ones")
			g.waiting = append(g.waiting, g.unfinished...)
			continue
		}
		failures = append(failures, err)
	}
	return failures
}

func (c *command) planGroup(ctx context.Context, g *group) error {
	for _, record := range g.waiting {
		p, err := c.planProject(ctx, g, record)
		switch {
		case err == nil:
			g.plans = append(g.plans, p)
			c.planned = append(c.planned, p)
		case record.Namespace == c.Project || ctx.Err() != nil:
			return err
		default:
			f := *clierr.From(clierr.Flatten(err)[0])
			f.Message = "project " + record.Namespace + " stays in skein: " + f.Message
			g.staying = append(g.staying, &f)
		}
	}
	return checkShared(g.plans, g.waiting)
}

// hasBegun reports whether a record, which may be nil, has everything that is needed to finish a move.
func hasBegun(record *dockerproject.Project) bool {
	return record != nil && record.Phase.Moving() && record.Phase != dockerproject.OutPreparing
}

// planProject waits for other work on a project, and keeps it away until the group is closed.
func (c *command) planProject(ctx context.Context, g *group, record *dockerproject.Project) (*plan, error) {
	cluster := handover.In(c.cluster, record.Namespace)
	if !c.DryRun {
		if _, err := releasewatch.AwaitTrial(ctx, c.Session, cluster, record.Namespace); err != nil {
			return nil, err
		}
		waiter, err := c.opt.NewWaiter(cluster)
		if err != nil {
			return nil, err
		}
		reserved, err := reservation.NewQueue(waiter, func(context.Context) bool { return false }).Acquire(ctx)
		if err != nil {
			return nil, err
		}
		g.reservations = append(g.reservations, reserved)
	}

	state, err := readState(ctx, cluster, record)
	if err != nil {
		return nil, err
	}
	return c.plan(ctx, state)
}

func (c *command) planAndMove(ctx context.Context, groups []*group) (failures []error) {
	c.compose = findCompose(ctx, c.Socket)
	if err := c.readPods(ctx); err != nil {
		return []error{err}
	}
	for _, g := range groups {
		if err := c.planGroup(ctx, g); err != nil {
			return []error{err}
		}
	}

	for _, g := range groups {
		failures = append(failures, g.staying...)
		c.printGroup(g)
	}
	if len(c.planned) == 0 {
		return failures
	}
	if err := c.checkRoom(c.planned, c.Storage.Disk()); err != nil {
		return []error{err}
	}
	printOutlook(c.Session.Text())
	c.warnAboutJobs()
	if c.DryRun {
		return failures
	}

	if err := c.Confirm("Move " + namesOf(c.planned) + " to Docker?"); err != nil {
		return append(failures, err)
	}
	c.Detach()
	for _, g := range groups {
		if len(g.plans) > 0 && ctx.Err() == nil {
			failures = append(failures, c.move(ctx, g.plans))
		}
	}
	return failures
}

func namesOf(plans []*plan) string {
	var names []string
	for _, p := range plans {
		names = append(names, p.namespace)
	}
	return strings.Join(names, ", ")
}

func (c *command) move(ctx context.Context, plans []*plan) error {
	done, err := c.releaseNames(ctx, plans)
	if err != nil {
		return err
	}
	defer done()

	attempt := c.NewAttempt()
	var records []*dockerproject.Project
	var namespaces []string
	for _, p := range plans {
		record, err := c.prepare(ctx, p)
		if err != nil {
			return notPrepared(ctx, p, err)
		}
		for i := range record.Volumes {
			c.chooseTransfer(&record.Volumes[i], record.Volumes[i].Path)
		}
		records = append(records, record)
		namespaces = append(namespaces, p.namespace)
	}

	for _, p := range plans {
		if err := c.checkUnchanged(ctx, p); err != nil {
			return notPrepared(ctx, p, err)
		}
	}

	for _, record := range records {
		record.Attempt = attempt
		record.Group = namespaces
		record.Command = records[0].MoveOutCommand()
	}
	return c.continueMove(ctx, records)
}

// checkUnchanged repeats the checks on which the data depends. The question and the moves of other groups may
// have taken hours.
func (c *command) checkUnchanged(ctx context.Context, p *plan) error {
	now, err := readState(ctx, handover.In(c.cluster, p.namespace), &p.record)
	if err != nil {
		return err
	}
	if change := now.changeSince(p.state); change != "" {
		return clierr.Failed("run the command again", "%s since the plan", change)
	}

	containers, err := c.Engine.Containers(ctx)
	if err != nil {
		return err
	}
	return p.checkContainers(containers)
}

func notPrepared(ctx context.Context, p *plan, err error) error {
	f := *clierr.From(err)
	f.Message = "prepare Docker for project " + p.namespace + ": " + f.Message + "; skein still has the project"
	if ctx.Err() != nil {
		f = clierr.Failure{Message: "interrupted; skein still has project " + p.namespace, Code: clierr.ExitCanceled}
	}
	return &f
}

func (c *command) continueMove(ctx context.Context, records []*dockerproject.Project) (err error) {
	if node := records[0].Node; node != c.Node {
		return clierr.Failed(`run "`+records[0].ContinueCommand()+`" on `+node, "%s has begun on node %s", records[0].Move(), node)
	}

	move := &handover.Move{Host: c.Host, Cluster: handover.NewCluster(c.opt, c.cluster), Group: records}
	if err := move.CheckAnonymous(ctx); err != nil {
		return err
	}
	if records[0].Phase.Inward() {
		err = move.FallBack(ctx, `"skein down --to-docker" has ended the move`)
	} else {
		err = move.Out(ctx)
	}
	if err != nil {
		return err
	}

	for _, record := range records {
		fmt.Fprintln(c.Session.Text(), textutil.Sanitize("Docker runs project "+record.Name+" from "+record.Directory))
	}
	c.printKeptVolumes(ctx, records)
	return nil
}
