package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/lab/place"
)

// isolatedProject is the Compose file of every project in chapter "isolation". The arguments are its
// published port and its version.
const isolatedProject = `
services:
  web:
    image: ` + responderImage + `
    ports: ["%d:8080"]
  app:
    image: ` + responderImage + `
    environment: {VERSION: "%d"}
`

const (
	firstPublishedPort = 20000
	// measuredProject is the last one, so that its rules are not the first that a packet meets.
	measuredProject = manyProjects - 1
	// maxApplyRuns keeps the new projects within the Pods that a node can have.
	maxApplyRuns = 20
)

// A projectHost is a lab of one node that runs manyProjects projects.
type projectHost struct {
	*lab

	published, internal requestPath // to web from outside, and from web to app
}

// isolation compares a server that has many isolated projects with one that runs release 0.7.0, which
// isolates none. Both exist at the same time, and take turns.
func isolation(ctx context.Context, b *bench) error {
	if b.bin != ownBuild {
		return nil // the second call measures both builds
	}
	if b.otherBuild == "" {
		fmt.Fprintln(os.Stderr, `bench: skipping chapter "isolation", which needs BESIDE=1640d22f`)
		return nil
	}
	archive, err := buildResponder(ctx, b.dir)
	if err != nil {
		return err
	}

	var hosts []*projectHost
	for i, build := range []string{ownBuild, b.otherBuild} {
		name := fmt.Sprintf("iso%d", b.port+i)
		settings := *b
		settings.bin = build
		settings.dir = filepath.Join(b.dir, name)
		settings.port += i
		l, err := settings.startNamedLab(ctx, name, 1)
		if err != nil {
			return err
		}
		defer l.down()

		h := &projectHost{lab: l}
		if err := h.setUp(archive); err != nil {
			return fmt.Errorf("set up %s: %w", build, err)
		}
		hosts = append(hosts, h)
	}

	own, other := hosts[0], hosts[1]
	if err := own.checkIsolated(); err != nil {
		return err
	}
	otherName := filepath.Base(b.otherBuild)
	return errors.Join(
		b.compareRates(ctx, "requests to a published port", "0.97 of 0.7.0", own.published, other.published, otherName),
		b.compareRates(ctx, "requests between two services", "0.97 of 0.7.0", own.internal, other.internal, otherName),
		b.compareApplies(own, other, otherName),
	)
}

func projectName(i int) string { return fmt.Sprintf("project-%d", i) }

func (h *projectHost) setUp(archive string) error {
	if err := h.awaitNodes(1); err != nil {
		return err
	}
	if _, err := h.skein("image", "import", archive); err != nil {
		return err
	}

	group, ctx := errgroup.WithContext(h.ctx)
	group.SetLimit(setupApplies)
	for i := 0; i < manyProjects && ctx.Err() == nil; i++ {
		group.Go(func() error { return h.applyVersion(i, 0) })
	}
	if err := group.Wait(); err != nil {
		return err
	}

	web, err := h.webPod(measuredProject)
	if err != nil {
		return err
	}
	app, err := h.skein("get", "service", "app", "-n", projectName(measuredProject), "-o", "jsonpath={.spec.clusterIP}")
	h.published = requestPath{place.Node(h.name, "switch"), fmt.Sprint("10.213.0.1:", firstPublishedPort+measuredProject)}
	h.internal = requestPath{web, app + ":8080"}
	return err
}

func (h *projectHost) applyVersion(project, version int) error {
	dir := filepath.Join(h.b.dir, projectName(project))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	file := filepath.Join(dir, "compose.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, isolatedProject, firstPublishedPort+project, version), 0o600); err != nil {
		return err
	}
	_, err := h.skein("apply", "-f", file, "--timeout", "2m")
	return err
}

func (h *projectHost) webPod(project int) (place.Place, error) {
	uid, err := h.skein("get", "pods", "-n", projectName(project), "-l", "app=web", "-o", "jsonpath={.items[0].metadata.uid}")
	return place.Pod(h.name, serverNode, uid), err
}

// checkIsolated returns an error if another project reaches the measured one. The figures would then
// not include the cost of isolation.
func (h *projectHost) checkIsolated() error {
	stranger, err := h.webPod(0)
	if err != nil {
		return err
	}

	return stranger.Do(func() error {
		dialer := net.Dialer{Timeout: time.Second}
		if conn, err := dialer.DialContext(h.ctx, "tcp4", h.internal.address); err == nil {
			return errors.Join(errors.New("the projects are not isolated"), conn.Close())
		}
		return nil
	})
}

// compareApplies reports the time of an apply on own relative to that on other.
func (b *bench) compareApplies(own, other *projectHost, otherName string) error {
	hosts := []*projectHost{own, other}
	for _, kind := range []struct {
		name  string
		apply func(h *projectHost, run int) error
	}{
		{"unchanged", func(h *projectHost, _ int) error { return h.applyVersion(0, 0) }},
		{"one service changed", func(h *projectHost, run int) error { return h.applyVersion(0, run+1) }},
		{"new project", func(h *projectHost, run int) error { return h.applyVersion(manyProjects+run, 0) }},
	} {
		f := figure{name: "time of an apply, " + kind.name, unit: "x", goal: "at most 1 of 0.7.0"}
		times := map[*projectHost][]float64{}
		for run := range min(b.runs, maxApplyRuns) {
			for _, h := range hosts {
				took, err := timed(func() error { return kind.apply(h, run) })
				if err != nil {
					return err
				}
				times[h] = append(times[h], millis(took))
			}
			f.values = append(f.values, times[own][run]/times[other][run])
			slices.Reverse(hosts)
		}

		f.baseline = fmt.Sprintf("%s: %.0f ms", otherName, median(times[other]))
		b.report(f)
	}
	return nil
}
