package plan

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/skein-dev/skein/cli/internal/project/proxies"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/discovery"
)

const switchText = `skein takes the images that Docker runs, so nothing is upgraded. It then stops the containers, takes the volumes,
starts the services and checks them. If the check fails, Docker gets the projects back with their newest data.
Each volume stays readable in its old place, so your own backups keep saving its live data.`

const guardText = `Afterwards, "docker compose up" fails for a service with data, and skein stops any other container of these projects
that Docker starts.`

// String returns the plan as text.
func (p *Plan) String() string {
	var out strings.Builder
	for _, g := range p.Groups {
		for _, project := range g.Projects {
			project.print(&out, g)
		}
	}
	for _, project := range p.Blocked {
		outcome := ", and stays in Docker"
		if project.Record != nil && project.Record.Phase.Owner() != dockerproject.OwnerDocker {
			outcome = ""
		}
		fmt.Fprintf(&out, "%s cannot move%s:\n", project.Name, outcome)
		project.printProblems(&out)
		fmt.Fprintln(&out)
	}
	if len(p.Staying) > 0 {
		fmt.Fprintf(&out, "These containers stay in Docker, because Compose did not start them: %s\n\n", strings.Join(p.Staying, ", "))
	}

	if len(p.Groups) > 0 {
		p.printConsequences(&out)
	}
	return textutil.Sanitize(out.String())
}

func (p *Project) print(out io.Writer, g *Group) {
	fmt.Fprintf(out, "%s (%s)\n", p.Name, strings.Join(p.Files, ", "))
	if g.FallsBack() {
		fmt.Fprintf(out, "  returns to Docker, because its move failed: %s\n\n", p.Record.Reason)
		return
	}

	// The file is not applied then, and the hints need a Docker that may run the project.
	if len(p.Problems) > 0 {
		for _, problem := range p.Problems {
			fmt.Fprintf(out, "  %s\n", p.shorten(problem.Text))
		}
		fmt.Fprintln(out)
		return
	}

	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, m := range p.Mounts {
		fmt.Fprintf(table, "  %s\t%s\t%s\n", m.Service, p.relative(m.Source), m.Outcome)
	}
	table.Flush()

	if len(p.Ports) > 0 {
		fmt.Fprintf(out, "  published ports: %s\n", strings.Join(p.Ports, ", "))
	}
	for _, note := range p.Notes {
		fmt.Fprintf(out, "  note: %s\n", p.shorten(note))
	}
	fmt.Fprintln(out)
}

func (p *Project) printProblems(out io.Writer) {
	for i, problem := range p.Problems {
		fmt.Fprintf(out, "  %s\n", p.shorten(problem.Text))
		repeated := i+1 < len(p.Problems) && p.Problems[i+1].Hint == problem.Hint
		if problem.Hint != "" && !repeated {
			fmt.Fprintf(out, "  hint: %s\n", problem.Hint)
		}
	}
}

// relative returns a path in the project's directory as the file would have it.
func (p *Project) relative(path string) string {
	if rest, ok := strings.CutPrefix(path, p.Directory+"/"); ok {
		return "./" + rest
	}
	return path
}

// shorten removes the directory from the position at the start of a message.
func (p *Project) shorten(text string) string { return strings.TrimPrefix(text, p.Directory+"/") }

func (p *Plan) printConsequences(out io.Writer) {
	for _, g := range p.Groups {
		switch {
		case g.FallsBack():
		case g.Obstacle() != "" && g.Phase == dockerproject.InStarting:
			fmt.Fprintf(out, "The move of %s was interrupted. skein checks what it has started, and otherwise gives it back to Docker.\n", g.Names())
		case g.Obstacle() != "":
			fmt.Fprintf(out, "The move of %s was interrupted and cannot continue, so Docker gets it back.\n", g.Names())
		case g.Phase != "":
			fmt.Fprintf(out, "The move of %s was interrupted, and continues.\n", g.Names())
		case len(g.Projects) > 1:
			fmt.Fprintf(out, "%s are connected, so they move and fall back together.\n", g.Names())
		}
	}
	fmt.Fprintln(out, unwrap(switchText))

	fmt.Fprintf(out, "\nGranted:\n  each project may mount its paths above on %s, and no others\n", p.Node)
	fmt.Fprintln(out, "  a published port without an address opens on every node, unless this server's firewall restricts it")
	for _, g := range p.Grants {
		fmt.Fprintf(out, "  %s\n", proxies.Consequence(g.Proxy, g.Listed))
	}
	for _, namespace := range p.LogReaders() {
		fmt.Fprintf(out, "  %s\n", discovery.LogsConsequence(namespace))
	}
	fmt.Fprintf(out, "\n%s\n\n", unwrap(guardText))

	for _, text := range p.Broken {
		fmt.Fprintf(out, "warning: %s\n", text)
	}
	if len(p.Broken) > 0 {
		fmt.Fprintln(out)
	}
}

func unwrap(text string) string { return strings.ReplaceAll(text, "\n", " ") }

// Question returns the text with which the user confirms the plan.
func (p *Plan) Question() string {
	all := &Group{}
	for _, g := range p.Groups {
		all.Projects = append(all.Projects, g.Projects...)
	}

	names := textutil.Sanitize(all.Names())
	switch {
	case len(p.Broken) > 0:
		return "Move " + names + " to skein, although that breaks the connections above?"
	case len(p.Groups) == 1 && p.Groups[0].Phase != "":
		return "Continue with " + names + "?"
	default:
		return "Move " + names + " to skein?"
	}
}
