// Package checks examines the running version of a project. It records the baseline before an update,
// and supplies package judge with observations afterwards.
package checks

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/object/release"
)

// Limits on the calls to the nodes.
const (
	nodeTimeout = 3 * time.Second
	pageTimeout = 45 * time.Second
)

// While the pages are not as expected, an observation includes a time without requests, in which any
// work is the program's own. Most programs have started before quietAfter, and are not delayed.
const (
	quietAfter     = 5 * time.Second
	quietSamples   = 5
	sampleInterval = 200 * time.Millisecond
)

// An Inspector examines the Pods of a project from their nodes, also while the project is closed.
type Inspector interface {
	// Ports omits the ports that are open only on loopback, and the TCP ports that a program has left to
	// the kernel to choose.
	Ports(ctx context.Context, namespace string) (release.OpenPorts, error)
	// Pages requests the front page of each site. It returns an error only if it cannot ask a node.
	Pages(ctx context.Context, namespace string, query release.PageQuery) ([]release.Page, error)
	// Activity works for open projects too.
	Activity(ctx context.Context, namespace string) (release.ProjectActivity, error)
}

// A Project is the subject of the checks.
type Project struct {
	Inspector Inspector
	Namespace string

	// These fields apply to a new baseline. Later observations follow that baseline.
	Check   release.PageCheck
	Exposed []string // SERVICE:PORT or SERVICE:PORT/udp for each entry of "expose", which no object records
}

// A ServiceReader returns the state of a project's services, given their open ports.
type ServiceReader = func(open release.OpenPorts) ([]judge.Service, error)

// Observe examines a version that began to start at start. It returns only the errors of services; a
// node that does not respond makes the observation incomplete.
func (p Project) Observe(ctx context.Context, baseline *release.Inspection, start time.Time, services ServiceReader) (seen judge.Observation, err error) {
	open, callErr := p.ports(ctx)
	seen.Ports = open.TCP
	seen.Services, err = services(open)
	if err != nil {
		return seen, err
	}

	// A slow front page must not count toward the settling time, because no restart shows meanwhile.
	seen.Elapsed = time.Since(start)
	if callErr == nil && judge.AllUp(seen.Services) {
		seen.Pages, callErr = p.pages(ctx, queryAfter(baseline, seen.Ports))
	}
	if callErr != nil {
		seen.Incomplete = "cannot examine the services: " + callErr.Error()
	}

	switch {
	case !baseline.Detailed:
	case len(seen.Pages) > 0 && time.Since(start) >= quietAfter && judge.Differs(baseline, seen):
		p.sampleQuietly(ctx, &seen, start)
	default:
		p.sample(ctx, &seen, start)
	}
	return seen, nil
}

// sampleQuietly waits before the first sample too, because a program may work on after its response.
func (p Project) sampleQuietly(ctx context.Context, seen *judge.Observation, start time.Time) {
	for range quietSamples {
		select {
		case <-time.After(sampleInterval):
		case <-ctx.Done():
		}
		if !p.sample(ctx, seen, start) {
			return
		}
	}
}

func (p Project) sample(ctx context.Context, seen *judge.Observation, start time.Time) (ok bool) {
	activity, err := p.activity(ctx)
	if err != nil {
		seen.Activity.Partial = true
		return false
	}

	seen.Activity = activity
	seen.Samples = append(seen.Samples, judge.Sample{At: time.Since(start), Services: activity.Services})
	return true
}

// Pages requests the pages that can show an error that baseline does not have.
func (p Project) Pages(ctx context.Context, baseline *release.Inspection) ([]release.Page, error) {
	open, err := p.ports(ctx)
	if err != nil {
		return nil, err
	}
	return p.pages(ctx, queryAfter(baseline, open.TCP))
}

func queryAfter(baseline *release.Inspection, open map[string][]int32) release.PageQuery {
	return release.PageQuery{Baseline: baseline, Detailed: baseline.Detailed, Open: open, Check: baseline.Check}
}

func (p Project) ports(ctx context.Context) (release.OpenPorts, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return p.Inspector.Ports(ctx, p.Namespace)
}

func (p Project) pages(ctx context.Context, query release.PageQuery) ([]release.Page, error) {
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	return p.Inspector.Pages(ctx, p.Namespace, query)
}

func (p Project) activity(ctx context.Context) (release.ProjectActivity, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return p.Inspector.Activity(ctx, p.Namespace)
}
