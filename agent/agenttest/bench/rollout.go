package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// rolloutCount is the number of consecutive rollouts in updates.
const rolloutCount = 50

// updates alternates ten Pods between two versions under load. It times each rollout and counts
// failed requests.
func updates(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		if err := l.apply(fmt.Sprintf(shopManifest, "web", 10, "10.96.77.1")); err != nil {
			return err
		}
		f := figure{name: "rollout of ten Pods, including the CLI", unit: "s", goal: "5 s"}
		ld := l.load(place.Node(labName, "n1"), "http://10.96.77.1/healthz", rate)
		defer ld.end()
		for i := range rolloutCount {
			took, err := timed(func() error {
				_, err := l.skein("set", "image", "deploy/web", "web=skein/demo:v"+fmt.Sprint(2-i%2))
				return err
			})
			if err != nil {
				return err
			}
			f.values = append(f.values, seconds(took))
		}
		ld.end()
		b.report(f)
		b.report(ld.lost("failed requests during the rollouts"))
		return nil
	})
}

// rollbacks applies versions that crash immediately. It measures the time from the first restart
// until the previous version is fully available again.
func rollbacks(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		good := fmt.Sprintf(shopManifest, "web", 6, "10.96.77.1")
		if err := l.apply(good); err != nil {
			return err
		}
		f := figure{name: "crashing version: first restart to completed rollback", unit: "s", goal: "2 s"}
		ld := l.load(place.Node(labName, "n1"), "http://10.96.77.1/healthz", rate)
		defer ld.end()
		for i := range b.runs {
			bad := strings.Replace(good, "- name: web", fmt.Sprintf("- name: web\n        args: [exit, \"%d\"]", i+3), 1)
			seen := make(chan time.Time, 1)
			watching, stop := context.WithCancel(ctx)
			go func() { seen <- l.firstRestart(watching) }()
			err := l.apply(bad)
			finished := time.Now()
			stop()
			restarted := <-seen
			var exit *exec.ExitError
			if !errors.As(err, &exit) || exit.ExitCode() != 4 {
				return fmt.Errorf("apply a bad version: got %w, want exit code 4", err)
			}
			if restarted.IsZero() {
				return errors.New("no container restart was observed")
			}
			f.values = append(f.values, seconds(finished.Sub(restarted)))
			if err := l.apply(good); err != nil {
				return err
			}
		}
		ld.end()
		b.report(f)
		b.report(ld.lost("failed requests during the rollbacks"))
		return nil
	})
}

// firstRestart polls until a container has restarted and returns the time.
func (l *lab) firstRestart(ctx context.Context) time.Time {
	for ctx.Err() == nil {
		out, err := l.skein("get", "pods", "-o", "json")
		if err == nil && strings.Contains(out, `"restartCount": 1`) {
			return time.Now()
		}
	}
	return time.Time{}
}

// crashes makes a container exit and measures the time until it responds again.
func crashes(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 1, func(l *lab) error {
		f := figure{name: "container responds again after its first crash", unit: "ms", goal: "300 ms"}
		client := place.Node(labName, "n1").Client(false)
		client.Timeout = 200 * time.Millisecond
		for i := range b.runs {
			name := fmt.Sprintf("s%d", i)
			if err := l.apply(fmt.Sprintf(shopManifest, name, 1, fmt.Sprintf("10.96.77.%d", i+1))); err != nil {
				return err
			}
			pods, err := l.appPods(name)
			if err != nil {
				return err
			}
			if len(pods) != 1 {
				return fmt.Errorf("%d Pods of %s, want one", len(pods), name)
			}
			url := "http://" + pods[0].addr + ":8080"
			probe := func() (int, error) { // sends one health check
				res, err := client.Get(url + "/healthz")
				if err != nil {
					return 0, err
				}
				_, _ = io.Copy(io.Discard, res.Body)
				_ = res.Body.Close()
				return res.StatusCode, nil
			}
			start := time.Now()
			if res, err := client.Get(url + "/exit?code=3"); err == nil {
				_ = res.Body.Close()
			}
			if err := l.until("wait for the container to exit", time.Second, func() (bool, error) { _, err := probe(); return err != nil, nil }); err != nil {
				return err
			}
			err = l.until("wait for a response", 20*time.Second, func() (bool, error) {
				code, err := probe()
				if err != nil {
					time.Sleep(time.Millisecond)
				}
				return code == http.StatusOK, err
			})
			if err != nil {
				return err
			}
			f.values = append(f.values, millis(time.Since(start)))
			if _, err := l.skein("delete", "deploy/"+name, "svc/"+name); err != nil {
				return err
			}
		}
		b.report(f)
		return nil
	})
}
