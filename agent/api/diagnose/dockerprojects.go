package diagnose

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// addDockerProjects reports the moves and the guard's actions among the namespaces that o covers.
func (dg *Diagnoser) addDockerProjects(o *Overview) error {
	projects, err := object.DockerProjects(dg.Cfg.Consensus.Store())
	var returned []string
	for _, p := range projects {
		if len(o.Namespaces) > 0 && !slices.Contains(o.Namespaces, p.Namespace) {
			continue
		}
		if p.Phase == dockerproject.Returned {
			returned = append(returned, p.Namespace)
			continue
		}
		dg.addDockerMove(o, p)
		dg.addDockerStops(o, p)
		addDockerJobs(o, p)
		addOutdatedReaders(o, p)
		err = errors.Join(err, dg.addHiddenVolumes(o, p))
	}

	if len(returned) > 0 {
		slices.Sort(returned)
		o.Notes = append(o.Notes, "Docker has "+strings.Join(returned, ", ")+
			`; volumes that remain in skein get no new data, and "skein down -p PROJECT --volumes" deletes them`)
	}
	return err
}

func dockerProblem(p *dockerproject.Project, topic, summary string) Problem {
	return Problem{ID: p.Namespace + "/docker:" + topic, Namespace: p.Namespace, Summary: updatestatus.Printable(summary), topic: topic}
}

func (dg *Diagnoser) addDockerMove(o *Overview, p *dockerproject.Project) {
	text, interrupted := dg.describeDockerMove(p)
	if text == "" {
		return
	}
	if !interrupted {
		o.Notes = append(o.Notes, updatestatus.Printable(text))
		return
	}

	addPlaces(o, p)
	problem := dockerProblem(p, "move", text).withRemedy(p.ContinueCommand())
	if p.Phase.Owner() != dockerproject.OwnerSkein { // the move holds back its Pods
		for i := range o.Problems {
			if other := &o.Problems[i]; other.Namespace == p.Namespace && interruptsService(other) {
				other.causes = append(other.causes, problem.ID)
			}
		}
	}
	o.add(problem)
}

// describeDockerMove returns "" for a project that has arrived in skein.
func (dg *Diagnoser) describeDockerMove(p *dockerproject.Project) (text string, interrupted bool) {
	switch {
	case p.Phase == dockerproject.Moved:
		return "", false
	case p.Phase == dockerproject.Returned:
		reason, hint := p.Refusal()
		return reason + "; " + hint, false
	case !dg.Cfg.Consensus.IsLeader(): // only the leader knows whether its command runs
		return p.Move() + " has not finished", false
	case dg.MoveIsHeld != nil && dg.MoveIsHeld(p.Namespace):
		return p.Move() + " is in progress", false
	}

	state := "neither skein nor Docker may start it"
	switch p.Phase.Owner() {
	case dockerproject.OwnerDocker:
		state = "it belongs to Docker, where it may be stopped"
	case dockerproject.OwnerSkein:
		state = "it belongs to skein"
	case dockerproject.OwnerNone:
	}
	return fmt.Sprintf(`%s was interrupted, and %s; to continue, run "%s" on %s`, p.Move(), state, p.ContinueCommand(), p.Node), true
}

func (dg *Diagnoser) addDockerStops(o *Overview, p *dockerproject.Project) {
	if text := describeGuardFailure(p); text != "" {
		o.add(dockerProblem(p, "guard", text))
	}

	text, _ := dg.describeDockerStops(p)
	if text == "" {
		return
	}
	o.Warnings = append(o.Warnings, updatestatus.Printable(text))

	// A job that runs every hour causes one notification.
	notice := dockerProblem(p, fmt.Sprintf("stopped-%d", p.Status.SeriesBegan.Unix()), text)
	notice.Since = p.Status.SeriesBegan
	o.Notices = append(o.Notices, notice)
}

func describeGuardFailure(p *dockerproject.Project) string {
	if p.Status.Failure == "" || p.Phase.Owner() == dockerproject.OwnerDocker {
		return ""
	}
	return "project " + p.Namespace + " starts no container on node " + p.Node + ": " + p.Status.Failure
}

// describeDockerStops returns "" unless the guard has recently stopped a container.
func (dg *Diagnoser) describeDockerStops(p *dockerproject.Project) (text string, last time.Time) {
	stops := p.Status.Stops
	if len(stops) == 0 {
		return "", last
	}
	last = stops[len(stops)-1].At
	if dg.Cfg.Now().Sub(last) >= dockerproject.StopMemory {
		return "", last
	}

	text = fmt.Sprintf("Docker started %s of the moved project %s; node %s stopped each container, last at %s",
		p.Status.StoppedNames(), p.Namespace, p.Node, last.UTC().Format("15:04 UTC"))
	if slices.ContainsFunc(stops, func(s dockerproject.Stop) bool { return s.Overlapped }) {
		text += "; both sides ran for a moment, so check the project's data"
	}
	return text + `; remove the job that runs "docker compose", or return the project with "` + p.MoveOutCommand() + `"`, last
}

// explainDocker adds the state of a project's move to the explanation of a workload or a Pod.
func (dg *Diagnoser) explainDocker(e *kind.Explanation, obj object.Object) {
	if object.KindOf(obj).PodTemplate == nil {
		return
	}
	p, _ := object.DockerProjectOf(dg.Cfg.Consensus.Store(), obj.GetNamespace()) // "status" reports the error
	if p == nil {
		return
	}

	finding := func(at time.Time, title, text string) kind.Finding {
		return kind.Finding{About: "docker", At: at, Title: title, Lines: []string{updatestatus.Printable(text)}}
	}
	if text, at := dg.describeDockerStops(p); text != "" {
		e.Findings = append(e.Findings, finding(at, "Docker has started its project", text))
	}
	if text := describeGuardFailure(p); text != "" {
		addProblems(e, finding(e.Now, "Docker runs its project", text))
	}
	if p.Phase.Owner() != dockerproject.OwnerSkein {
		text, _ := dg.describeDockerMove(p)
		addProblems(e, finding(e.Now, "Its project does not belong to skein", text))
	}
}
