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

// scrapes reads the metrics of a node with many Pods, and weighs what that costs its agent: first while
// no Service is in use, then while one is, whose open connections the kernel has to look for.
func scrapes(ctx context.Context, b *bench) error {
	return b.with(ctx, 1, func(l *lab) error {
		if _, err := l.skein("run", "many", "--image", "skein/demo:v1", "--replicas", fmt.Sprint(scrapedPods), "--timeout", "4m"); err != nil {
			return err
		}
		if err := l.apply(scrapedService); err != nil {
			return err
		}
		if !rest(ctx, settle) {
			return ctx.Err()
		}
		if err := b.scrapeBoth(l, ""); err != nil {
			return err
		}
		if err := get(place.Machine(labName, "n1").Client(false), "http://10.96.77.1/"); err != nil {
			return err
		}
		traffic := l.load(place.Machine(labName, "n1"), "http://10.96.77.1/", 5)
		defer traffic.end()
		return b.scrapeBoth(l, ", a Service in use")
	})
}

// scrapeBoth reads the node's page and the cluster's by turns.
func (b *bench) scrapeBoth(l *lab, while string) error {
	const each = 20
	pids, err := l.agents()
	if err != nil {
		return err
	}
	node := figure{name: fmt.Sprintf("/metrics of a node with %d Pods%s", scrapedPods, while), unit: "ms"}
	cluster := figure{name: "/metrics/cluster of the same cluster", unit: "ms"}
	cost := figure{name: fmt.Sprintf("CPU time of the agent for both, mean of %d", each), unit: "ms"}
	for range b.runs {
		before, err := cpuTime(pids["n1"])
		if err != nil {
			return err
		}
		for range each {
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
		cost.values = append(cost.values, millis(after-before)/each)
	}
	b.tell(node)
	b.tell(cluster)
	b.tell(cost)
	return nil
}

// scrape reads a page of n1 as its own root, and returns the time that it took in ms.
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
	took, err := spent(func() error {
		answer, err := client.Do(req)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		if answer.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", path, answer.Status)
		}
		_, err = io.Copy(io.Discard, answer.Body)
		return err
	})
	return millis(took), err
}
