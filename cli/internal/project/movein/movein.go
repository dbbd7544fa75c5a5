// Package movein moves Compose projects from the Docker engine of this host to skein.
//
// A survey reads Docker, the files and the cluster, and package plan decides. Each group of projects then
// passes through the phases of its records in the cluster (package dockerproject). A phase is stored before
// its step begins, and each step can be repeated, so the same command continues after any interruption.
package movein

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/cli/internal/backuphint"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/placement"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Command is the command that moves all projects.
const Command = "skein apply --from-docker"

// Options are the flags of a move. Files and ProjectName select projects.
type Options struct {
	*options.Options
	DryRun bool
	// Confirm returns an error unless the user agrees.
	Confirm func(question string) error
}

// Run plans the move, asks for confirmation and moves the projects.
func Run(ctx context.Context, opt Options) error {
	noteRootless(opt.Session.Stderr, "/run/user")
	h, err := connect(ctx, opt.Options)
	if err != nil {
		return err
	}
	defer h.Engine.Close()

	input, err := h.survey(ctx)
	h.printRemainingJobs(input)
	if err != nil || len(input.Candidates) == 0 {
		return err
	}
	p := plan.New(input)
	fmt.Fprint(opt.Session.Text(), p)
	if err := confirmJobs(ctx, opt.Session, hostRoot, p, opt.DryRun); err != nil {
		return err
	}

	if len(p.Groups) > 0 && opt.DryRun {
		backuphint.Print(ctx, opt.Session.Text(), h.cluster)
	}
	if len(p.Groups) == 0 || opt.DryRun {
		return blockedError(p, "; nothing was changed")
	}
	if err := opt.Confirm(p.Question()); err != nil {
		return err
	}

	m := &mover{
		steps: &clusterSteps{host: h, plan: p, proxies: input.Proxies, prepared: map[string]*preparedProject{}}, out: opt.Session.Text(), log: opt.Session.Stderr,
		node: h.Node, engineRoot: h.Info.DockerRootDir, attempt: h.NewAttempt(),
	}
	err = m.moveAll(ctx, p.Groups)
	if err == nil {
		backuphint.Print(ctx, opt.Session.Text(), h.cluster)
	}
	return clierr.Join([]error{err, blockedError(p, "")})
}

// noteRootless names the users' own engines, which a command under sudo would overlook. Their sockets are
// in the subdirectories of dir.
func noteRootless(w io.Writer, dir string) {
	sockets, _ := filepath.Glob(filepath.Join(dir, "*", "docker.sock")) // the pattern is valid
	for _, socket := range sockets {
		fmt.Fprintf(w, "note: the projects of the rootless Docker at %s cannot move\n", textutil.Sanitize(socket))
	}
}

func connect(ctx context.Context, opt *options.Options) (*host, error) {
	cluster, err := opt.Connect()
	if err != nil {
		return nil, err
	}
	docker, err := handover.Connect(ctx, opt.Session, cluster, opt.Session.DockerSocket, selectingCommand(opt))
	if err != nil {
		return nil, err
	}

	if err := checkSupport(ctx, cluster); err != nil {
		docker.Engine.Close()
		return nil, err
	}
	return &host{Host: docker, opt: opt, cluster: cluster}, nil
}

// checkSupport refuses a cluster that would lose the restrictions of Docker's networks.
func checkSupport(ctx context.Context, cluster *client.Cluster) error {
	version, err := cluster.Version(ctx, &skeinv1.VersionRequest{})
	if err != nil {
		return err
	}
	if !version.GetIsolatesProjects() {
		return clierr.Failed(`upgrade all nodes; "skein get nodes -o wide" shows their versions`,
			"a node runs an older version that cannot keep the networks of a project from Docker")
	}
	return placement.CheckSupport(ctx, cluster)
}

// selectingCommand returns the command with the flags that select the same projects.
func selectingCommand(opt *options.Options) string {
	selection := options.Options{Files: opt.Files, ProjectName: opt.ProjectName, Compose: opt.Compose}
	return selection.ApplyCommand("--from-docker")
}

// blockedError returns nil if all projects can move.
func blockedError(p *plan.Plan, suffix string) error {
	var names []string
	for _, project := range p.Blocked {
		names = append(names, project.Name)
	}
	if len(names) == 0 {
		return nil
	}
	return clierr.Failed("", "cannot move %s, for the reasons above%s", strings.Join(names, ", "), suffix)
}

// projectCommand returns the command that moves a project, or continues the move of its group.
func projectCommand(name string) string { return Command + " -p " + textutil.ShellQuote(name) }
