package project

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// watchOutages returns a function to call after the apply. It explains how to avoid the outage of
// each site that the apply has interrupted. It compares the Pods, because a changed Deployment may
// keep its Pods, and an unchanged one may follow a Secret. Errors only suppress the notes.
func watchOutages(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, project *compose.Manifest) (report func()) {
	outages := project.Outages()
	if len(outages) == 0 || c.Bool("quiet") {
		return func() {}
	}

	before, _ := projectPods(c.Context, cluster)
	return func() {
		after, _ := projectPods(c.Context, cluster)
		for _, outage := range outages {
			if wasInterrupted(outage, before, after) {
				fmt.Fprintf(s.Stderr, "note: %s\nhint: %s\n", textutil.Sanitize(outage.String()), textutil.Sanitize(outage.Hint))
			}
		}
	}
}

// wasInterrupted reports whether all Pods of a service were replaced at once.
func wasInterrupted(outage compose.Outage, before, after []storedPod) bool {
	old := runningPods(before, outage.App)
	current := runningPods(after, outage.App)
	kept := slices.ContainsFunc(current, func(name string) bool { return slices.Contains(old, name) })
	return len(old) > 0 && len(current) > 0 && !kept && (outage.AtOnce == 0 || len(old) <= outage.AtOnce)
}

// runningPods returns the names of a workload's Pods whose main container runs.
func runningPods(pods []storedPod, app string) (names []string) {
	for _, pod := range pods {
		if pod.Metadata.Labels["app"] == app && pod.runs(app) {
			names = append(names, pod.Metadata.Name)
		}
	}
	return names
}
