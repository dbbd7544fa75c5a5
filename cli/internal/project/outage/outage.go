// Package outage explains how to avoid the outages that an apply has caused.
package outage

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// Watch returns a function to call after the apply. It explains how to avoid the outage of
// each site that the apply has interrupted. It compares the Pods, because a changed Deployment may
// keep its Pods, and an unchanged one may follow a Secret. Errors only suppress the notes.
func Watch(ctx context.Context, opt *options.Options, cluster *client.Cluster, project *compose.Manifest) (report func()) {
	outages := project.Outages()
	if len(outages) == 0 || opt.Quiet() {
		return func() {}
	}

	before, _ := live.Pods(ctx, cluster)
	return func() {
		after, _ := live.Pods(ctx, cluster)
		for _, outage := range outages {
			if wasInterrupted(outage, before, after) {
				fmt.Fprintf(opt.Session.Stderr, "note: %s\nhint: %s\n", textutil.Sanitize(outage.String()), textutil.Sanitize(outage.Hint))
			}
		}
	}
}

// wasInterrupted reports whether all Pods of a service were replaced at once.
func wasInterrupted(outage compose.Outage, before, after []corev1.Pod) bool {
	old := runningPods(before, outage.App)
	current := runningPods(after, outage.App)
	kept := slices.ContainsFunc(current, func(name string) bool { return slices.Contains(old, name) })
	return len(old) > 0 && len(current) > 0 && !kept && (outage.AtOnce == 0 || len(old) <= outage.AtOnce)
}

// runningPods returns the names of a workload's Pods whose main container runs.
func runningPods(pods []corev1.Pod, app string) (names []string) {
	for _, pod := range pods {
		if pod.Labels["app"] == app && live.Runs(&pod, app) {
			names = append(names, pod.Name)
		}
	}
	return names
}
