package movein

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/docker/hostjobs"
)

// hostRoot is the root directory of the host whose jobs are searched.
const hostRoot = "/"

// printRemainingJobs prints the jobs that still use Docker for a project that has moved. in may be nil.
func (h *host) printRemainingJobs(in *plan.Input) {
	if in == nil {
		return
	}

	var moved []hostjobs.Project
	for _, r := range in.Records {
		if r.Node == h.Node && r.Phase == dockerproject.Moved {
			moved = append(moved, hostjobs.ProjectOf(r))
		}
	}
	if len(moved) > 0 {
		printJobs(h.Session.Stdout, "These lines of this server's jobs no longer work, because their projects have moved:", hostjobs.Find(hostRoot, moved))
	}
}

// confirmJobs prints the jobs that the move breaks. Unless it is a dry run, the user must accept that on a
// terminal, also with --yes: a dump that is redirected into a file empties the last good one.
func confirmJobs(ctx context.Context, s *cmdutil.Session, root string, p *plan.Plan, dryRun bool) error {
	var moving []hostjobs.Project
	for _, g := range p.Groups {
		if g.Phase != "" { // it was confirmed, and its services may be down
			continue
		}
		for _, project := range g.Projects {
			moving = append(moving, jobTarget(project))
		}
	}
	if len(moving) == 0 {
		return nil
	}

	jobs := hostjobs.Find(root, moving)
	printJobs(s.Stdout, "These lines of this server's jobs stop working with the move, often without an error:", jobs)
	switch {
	case len(jobs) == 0, dryRun:
		return nil
	case !s.InTTY:
		return clierr.Failed(`run the command on a terminal, or disable these lines first`,
			"the move would break %s:%d, which needs an answer on a terminal; nothing was changed", jobs[0].File, jobs[0].Line)
	}

	agreed, err := s.Prompt(ctx, "Will you change these lines right after the move?")
	if err == nil && !agreed {
		return clierr.Failed("", "canceled; nothing was changed")
	}
	return err
}

func jobTarget(p *plan.Project) hostjobs.Project {
	record := &dockerproject.Project{Namespace: p.Namespace, Spec: dockerproject.Spec{Name: p.Name, Directory: p.Directory, Files: p.Files}}
	record.Containers = handover.RecordContainers(record, p.Containers)
	for _, v := range p.Imports {
		record.Volumes = append(record.Volumes, v.Volume)
	}
	return hostjobs.ProjectOf(record)
}

// printJobs must not wrap lines, because the user copies them.
func printJobs(out io.Writer, title string, jobs []hostjobs.Job) {
	if len(jobs) == 0 {
		return
	}

	var text strings.Builder
	fmt.Fprintln(&text, title)
	for i, job := range jobs {
		if i > 0 && jobs[i-1].File == job.File && jobs[i-1].Line == job.Line {
			continue // it names several projects
		}
		fmt.Fprintf(&text, "  %s:%d\n    now: %s\n", job.File, job.Line, job.Text)
		if job.Advice != "" {
			fmt.Fprintf(&text, "    fix: %s\n", job.Advice)
		} else {
			fmt.Fprintf(&text, "    new: %s\n", job.Replacement)
		}
		if job.User != "root" {
			fmt.Fprintf(&text, "    and: %[1]s needs access to skein first; as %[1]s, run the command that \"skein token create --role edit -n %s\" prints\n",
				job.User, job.Namespace)
		}
	}
	fmt.Fprintf(&text, "\"skein status\" reports each line until it has changed. To keep one, put the comment \"# %s\" above it.\n\n", hostjobs.IgnoreMarker)
	fmt.Fprint(out, textutil.Sanitize(text.String()))
}
