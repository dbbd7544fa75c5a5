package diagnose

import (
	"fmt"
	"strings"

	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// addDockerJobs reports the lines of the host's jobs that still reach a moved project through Docker.
func addDockerJobs(o *Overview, p *dockerproject.Project) {
	if p.Phase != dockerproject.Moved || len(p.Status.Jobs) == 0 {
		return
	}

	var lines []string
	for _, job := range p.Status.Jobs {
		lines = append(lines, fmt.Sprintf("%s:%d", job.File, job.Line))
	}
	command := p.MoveInCommand() + " --dry-run"
	text := fmt.Sprintf(`jobs on node %s still use Docker for project %s, and no longer work: %s; "%s" there prints their replacements`,
		p.Node, p.Namespace, strings.Join(lines, ", "), command)
	o.add(dockerProblem(p, "jobs", text).withRemedy(command))
}
