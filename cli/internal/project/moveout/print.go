package moveout

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/docker/hostjobs"
	"github.com/skein-dev/skein/internal/project/imagename"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

func printLine(w io.Writer, format string, args ...any) {
	fmt.Fprintln(w, textutil.Sanitize(fmt.Sprintf(format, args...)))
}

func (c *command) printUnfinished(g *group) {
	w := c.Session.Text()
	for _, record := range g.unfinished {
		if record.Phase.Inward() {
			printLine(w, "The move of project %s into skein is unfinished, so Docker gets it back.", record.Namespace)
		} else {
			printLine(w, "The move of project %s to Docker is unfinished, and continues.", record.Namespace)
		}
	}
}

func (c *command) printGroup(g *group) {
	w := c.Session.Text()
	if len(g.plans) > 1 {
		printLine(w, "The projects %s share a network, a proxy or a volume, so they move together.", namesOf(g.plans))
	}
	for _, p := range g.plans {
		p.print(w)
		c.Session.Warn(p.warnings)
	}
	for _, err := range g.staying {
		text := clierr.From(err).Message
		if len(g.plans) > 0 {
			text += "; it can then no longer reach " + namesOf(g.plans) + " by name, and a proxy loses the routes between them"
		}
		c.Session.Warn([]string{text})
	}
}

func (p *plan) print(w io.Writer) {
	printLine(w, "Project %s, in %s:", p.namespace, p.project.Directory)

	var started, stopped []string
	for _, m := range p.members {
		if m.replicas > 0 {
			started = append(started, m.Name)
		} else {
			stopped = append(stopped, m.Name)
		}
	}
	if len(started) > 0 {
		printLine(w, "  Docker starts %s", strings.Join(started, ", "))
	}
	if len(stopped) > 0 {
		printLine(w, "  Docker creates %s without a start", strings.Join(stopped, ", "))
	}

	for _, e := range p.images {
		origin := "is copied to Docker"
		if e.InDocker != "" {
			origin = "is already in Docker"
		}
		printLine(w, "  image %s (%s) %s", e.Tag, imagename.ShortID(e.Digest), origin)
	}
	for _, v := range p.volumes {
		printLine(w, "  %s", v.describe())
	}
	for _, path := range p.inPlace {
		printLine(w, "  %s stays in place", path)
	}

	if names := p.storedVariables(); len(names) > 0 {
		printLine(w, "  %s gets the variables that only the cluster has: %s", p.variablesFile(), strings.Join(names, ", "))
	}
	for _, file := range slices.Sorted(maps.Keys(p.project.EnvFiles)) {
		printLine(w, "  %s is written from the cluster's copy", file)
	}
}

func (v volume) describe() string {
	switch {
	case v.Shared != "":
		return v.Shared + " returns to " + v.destination()
	case v.isRenamed():
		return "volume " + v.Claim + " is renamed to " + v.destination()
	}
	return "volume " + v.Claim + " (" + bytesize.BinaryWithUnit(v.size) + ") is written to " + v.destination()
}

// printKeptVolumes suggests a deletion only for a project whose volumes Docker has all received.
func (c *command) printKeptVolumes(ctx context.Context, records []*dockerproject.Project) {
	stale := ""
	for _, record := range records {
		s := &state{namespace: record.Namespace, record: *record}
		if err := s.readClaims(ctx, handover.In(c.cluster, s.namespace)); err != nil {
			continue // the move has succeeded
		}

		if names := s.unwrittenClaims(); len(names) > 0 {
			c.Printf("note: the move has not written these volumes of project %s to Docker, and skein keeps them: %s", s.namespace, strings.Join(names, ", "))
		} else if len(s.claims) > 0 && stale == "" {
			stale = s.namespace
		}
	}

	if stale != "" {
		c.Printf(`note: skein keeps the volumes that it has written, which are now stale; to delete those of a project, run "skein down -p %s --volumes"`, stale)
	}
}

func printOutlook(w io.Writer) {
	fmt.Fprintln(w, "The services restart, and stay down while any volume is written. Replaced data and images are kept. "+
		"Updates, undo and skein's backups of new data end. If Docker fails to start a project, skein resumes it.")
}

// warnAboutJobs names the lines of the host's jobs that use a planned project through skein.
func (c *command) warnAboutJobs() {
	var projects []hostjobs.Project
	for _, p := range c.planned {
		projects = append(projects, hostjobs.Project{Name: cmp.Or(p.record.Name, p.namespace), Namespace: p.namespace, Directory: p.project.Directory, InDocker: true})
	}

	for _, job := range hostjobs.Find("/", projects) {
		c.Session.Warn([]string{fmt.Sprintf("the job in %s:%d stops working, and may then overwrite a dump with an empty one; %s", job.File, job.Line, job.Advice)})
	}
}
