package provision

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxListed limits the names in a list, and the lines about problems.
const maxListed = 10

// describe returns the outlook after a plan was carried out, as the user sees it.
func (o outlook) describe(p *plan) string {
	switch {
	case p.nodes == 1:
		return ""
	case p.nodes < mirrorstate.MinNodes:
		return o.describeTwoNodes()
	}

	var b strings.Builder
	busy := o.busyNodes()
	grown := p.reachesThree && busy > 0
	if grown || busy == 1 { // the latter covers a run that continues an interrupted one
		b.WriteString("\nTo spread the services over the servers, which restarts some of them:\n  skein rebalance --with-volumes\n")
		b.WriteString("If your DNS names list only one server, add the others or use a floating address.\n")
	}

	directories := o.claims(func(v *skeinv1.VolumeInfo) bool { return v.GetMirror() == nil })
	if len(directories) > 0 && !p.mirrors.declined {
		fmt.Fprintf(&b, "\nThese volumes are directories: %s\n", abbreviate(directories))
		b.WriteString("To mirror them, which restarts their Pods once:\n  skein volume mirror --all -A\n")
	}
	if incomplete := o.claims(lacksMirror); len(incomplete) > 0 {
		fmt.Fprintf(&b, "\nThe mirrors of these volumes are not complete: %s\n", abbreviate(incomplete))
		b.WriteString("To see their progress, or the cause:\n  skein volume ls\n")
	}
	return b.String() + o.describeSurvival(p.nodes)
}

func (o outlook) describeTwoNodes() string {
	single := o.claims(func(v *skeinv1.VolumeInfo) bool { return len(v.GetMirror().GetCopies()) == 1 })
	if len(single) == 0 {
		return ""
	}
	return "\nThese volumes keep one copy, and would be lost with their server: " + abbreviate(single) + "\n" +
		"They get mirrors when you add a third server, which can be a small witness.\n" +
		"Until then, new volumes are directories with a replica.\n"
}

// describeSurvival combines the predictions for all nodes. A workload survives only if it does in each.
func (o outlook) describeSurvival(nodes int) string {
	var problems []string
	survives := map[string]bool{}
	down := map[string]bool{}
	var safe []string
	if lost := nodes - len(o.losses); lost > 0 { // a lost node has no prediction
		problems = append(problems, fmt.Sprintf("  %-12s  %d of %d servers\n", "already down", lost, nodes))
	}

	for _, loss := range o.losses {
		addProblem := func(label, subject, summary string) {
			problems = append(problems, fmt.Sprintf("  %-12s  %s, if %s fails: %s\n", label, subject, loss.GetNode(), summary))
		}

		if quorum := loss.GetQuorum(); !quorum.GetKept() {
			addProblem("no quorum", "the cluster", quorum.GetSummary())
		}
		for _, a := range loss.GetAddresses() {
			if a.GetProblem() {
				addProblem("stays down", "address "+a.GetAddress(), a.GetSummary())
			}
		}
		for _, w := range loss.GetWorkloads() {
			name := refName(w.GetObject())
			switch {
			case w.GetProblem():
				down[name] = true
				addProblem("stays down", name, w.GetSummary())
			case w.GetOutcome() != "down":
				survives[name] = true
			}
		}
		for _, v := range loss.GetVolumes() {
			if v.GetLoss() == "none" {
				safe = append(safe, refName(v.GetClaim()))
			} else {
				addProblem("data at risk", refName(v.GetClaim()), v.GetSummary())
			}
		}
	}
	maps.DeleteFunc(survives, func(name string, _ bool) bool { return down[name] })

	var b strings.Builder
	if len(problems) == 0 {
		b.WriteString("\nEverything would survive the loss of any one server.\n")
	} else {
		b.WriteString("\nNot everything would survive the loss of a server; see \"skein doctor failover\".\n")
	}
	if len(survives) > 0 {
		fmt.Fprintf(&b, "  survives      %s\n", abbreviate(slices.Collect(maps.Keys(survives))))
	}
	if len(safe) > 0 {
		fmt.Fprintf(&b, "  data safe     %s\n", abbreviate(safe))
	}
	b.WriteString(strings.Join(problems[:min(len(problems), maxListed)], ""))
	if more := len(problems) - maxListed; more > 0 {
		fmt.Fprintf(&b, "  and %d more\n", more)
	}
	return b.String()
}

// busyNodes returns the number of nodes that run workloads.
func (o outlook) busyNodes() (count int) {
	for _, loss := range o.losses {
		if len(loss.GetWorkloads()) > 0 {
			count++
		}
	}
	return count
}

// claims returns the claims of the volumes that match.
func (o outlook) claims(match func(*skeinv1.VolumeInfo) bool) (names []string) {
	for _, v := range o.volumes {
		if match(v) {
			names = append(names, claimName(v))
		}
	}
	return names
}

func refName(ref *skeinv1.ObjectRef) string { return ref.GetNamespace() + "/" + ref.GetName() }

// abbreviate sorts names, joins the first ones and counts the others.
func abbreviate(names []string) string {
	slices.Sort(names)
	if more := len(names) - maxListed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), more)
	}
	return strings.Join(names, ", ")
}
