package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"

	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	scrapedPods    = 100
	scrapedService = "{apiVersion: v1, kind: Service, metadata: {name: many}, spec: {clusterIP: 10.96.77.1, selector: {app: many}, ports: [{port: 80, targetPort: 8080}]}}"
)

// scrapes measures the agent's cost of serving the metrics of a node with many Pods. It measures
// first without traffic and then with traffic to a Service, because the kernel then has to list the
// open connections.
func scrapes(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 1, func(l *lab) error {
		if _, err := l.skein("run", "many", "--image", "skein/demo:v1", "--replicas", fmt.Sprint(scrapedPods), "--timeout", "4m"); err != nil {
			return err
		}
		if err := l.apply(scrapedService); err != nil {
			return err
		}
		if !sleep(ctx, settle) {
			return ctx.Err()
		}
		if err := b.scrapeBoth(l, ""); err != nil {
			return err
		}
		if err := get(place.Node(labName, "n1").Client(false), "http://10.96.77.1/"); err != nil {
			return err
		}
		traffic := l.load(place.Node(labName, "n1"), "http://10.96.77.1/", 5)
		defer traffic.end()
		return b.scrapeBoth(l, ", Service in use")
	})
}

// scrapeBoth alternates between the node's and the cluster's metrics.
func (b *bench) scrapeBoth(l *lab, suffix string) error {
	const scrapesPerRun = 20
	pids, err := l.agents()
	if err != nil {
		return err
	}
	node := figure{name: fmt.Sprintf("/metrics of a node with %d Pods%s", scrapedPods, suffix), unit: "ms"}
	cluster := figure{name: "/metrics/cluster of the same cluster", unit: "ms"}
	cost := figure{name: fmt.Sprintf("CPU time of the agent for both, mean of %d", scrapesPerRun), unit: "ms"}
	for range b.runs {
		before, err := cpuTime(pids["n1"])
		if err != nil {
			return err
		}
		for range scrapesPerRun {
			for path, f := range map[string]*figure{"/metrics": &node, "/metrics/cluster": &cluster} {
				took, err := l.scrape(path)
				if err != nil {
					return err
				}
				f.values = append(f.values, took)
			}
		}
		after, err := cpuTime(pids["n1"])
		if err != nil {
			return err
		}
		cost.values = append(cost.values, millis(after-before)/scrapesPerRun)
	}
	b.report(node)
	b.report(cluster)
	b.report(cost)
	return nil
}

// scrape fetches a path through n1's local socket and returns the duration in milliseconds.
func (l *lab) scrape(path string) (float64, error) {
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", filepath.Join("/run/skein/lab", labName, "n1", "skein.sock"))
		},
	}}
	req, err := http.NewRequestWithContext(l.ctx, http.MethodGet, "http://skein"+path, nil)
	if err != nil {
		return 0, err
	}
	took, err := timed(func() error {
		res, err := client.Do(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		if res.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", path, res.Status)
		}
		_, err = io.Copy(io.Discard, res.Body)
		return err
	})
	return millis(took), err
}
