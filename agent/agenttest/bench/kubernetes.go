package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/skein-dev/skein/agent/api/kube/kubetest"
)

// A kubeClient sends requests to a Kubernetes API as an administrator.
type kubeClient struct {
	url, token string
	client     *http.Client
}

func (l *lab) kubeClient() (*kubeClient, error) {
	text, err := l.skein("ctx", "kubeconfig")
	if err != nil {
		return nil, err
	}
	cfg, err := clientcmd.RESTConfigFromKubeConfig([]byte(text))
	if err != nil {
		return nil, err
	}
	client, err := rest.HTTPClientFor(cfg)
	return &kubeClient{url: cfg.Host, token: cfg.BearerToken, client: client}, err
}

// A refusalError is a response with an error status.
type refusalError struct {
	code int
	text string
}

func (r *refusalError) Error() string { return r.text }

// open sends a request and returns the body of a successful response.
func (c *kubeClient) open(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+c.token)
	req.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/apply-patch+yaml")
	}
	resp, err := c.client.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= http.StatusBadRequest {
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body) // only used in the message
		return nil, &refusalError{code: resp.StatusCode, text: fmt.Sprintf("%s %s: %s: %s", method, path, resp.Status, text)}
	}
	return resp.Body, nil
}

func (c *kubeClient) do(ctx context.Context, method, path, body string) error {
	resp, err := c.open(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Close()
	_, err = io.Copy(io.Discard, resp)
	return err
}

const deploymentsPath = "/apis/apps/v1/namespaces/default/deployments"

// pendingDeployment returns a Deployment whose Pods match no node, so that no container starts.
func pendingDeployment(name string, replicas, minReadySeconds int) string {
	return fmt.Sprintf(`{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": %[1]q}, "spec": {
		"replicas": %[2]d, "minReadySeconds": %[3]d, "selector": {"matchLabels": {"app": %[1]q}},
		"template": {"metadata": {"labels": {"app": %[1]q}}, "spec": {"nodeSelector": {"pool": "none"},
		"containers": [{"name": "web", "image": "skein/demo:v1", "ports": [{"containerPort": 8080}]}]}}}}`,
		name, replicas, minReadySeconds)
}

// kubeRequests measures the latency of requests to a one-node cluster and to kube-apiserver with
// etcd. Both use TLS and sync their writes to the same disk. They get their requests by turns. Only
// skein runs controllers, which react to each write.
func kubeRequests(ctx context.Context, b *bench) error {
	dir, err := os.MkdirTemp("/var/tmp", "skein-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // temporary
	ref, err := kubetest.StartReference(ctx, dir)
	if err != nil {
		return err
	}
	defer ref.Stop()
	return b.withLab(ctx, 1, func(l *lab) error {
		skein, err := l.kubeClient()
		if err != nil {
			return err
		}
		servers := []*kubeClient{skein, {url: ref.URL, token: ref.Token, client: ref.Client}}
		for _, verb := range []struct {
			name string
			send func(c *kubeClient, name string) error
		}{
			{"create", func(c *kubeClient, name string) error {
				return c.do(ctx, http.MethodPost, deploymentsPath+"?fieldManager=bench", pendingDeployment(name, 0, 0))
			}},
			{"get", func(c *kubeClient, name string) error { return c.do(ctx, http.MethodGet, deploymentsPath+"/"+name, "") }},
			{"apply", func(c *kubeClient, name string) error {
				return c.do(ctx, http.MethodPatch, deploymentsPath+"/"+name+"?fieldManager=bench&force=true", pendingDeployment(name, 0, 1))
			}},
		} {
			var took [2][]float64
			for i := range 15 * b.runs {
				for side, c := range servers {
					d, err := timed(func() error { return verb.send(c, fmt.Sprint("web-", i)) })
					if err != nil {
						return err
					}
					took[side] = append(took[side], millis(d))
					sleep(ctx, 10*time.Millisecond) // keep one server's background work out of the other's time
				}
			}
			slices.Sort(took[1])
			b.report(figure{
				name: "Kubernetes API: " + verb.name + " a Deployment", unit: "ms", goal: "below kube-apiserver", values: took[0],
				baseline: "kube-apiserver: " + number(took[1][len(took[1])/2]) + " ms",
			})
		}
		return nil
	})
}

// kubeWatches measures the CPU usage of an agent that serves 100 watches over 5,000 Pods, while one
// Pod changes each second.
func kubeWatches(ctx context.Context, b *bench) error {
	const (
		pods, watches = 5000, 100
		podsPath      = "/api/v1/namespaces/default/pods"
	)
	return b.withLab(ctx, 1, func(l *lab) error {
		c, err := l.kubeClient()
		if err != nil {
			return err
		}
		if err := c.do(ctx, http.MethodPost, deploymentsPath, pendingDeployment("web", pods, 0)); err != nil {
			return err
		}
		var names []string
		if err := l.until("wait for the Pods", 3*time.Minute, func() (bool, error) {
			sleep(ctx, time.Second)
			out, err := l.skein("get", "pods", "-o", "name")
			names = strings.Fields(strings.ReplaceAll(out, "pod/", ""))
			return len(names) == pods, err
		}); err != nil {
			return err
		}

		watchCtx, stop := context.WithCancel(ctx)
		var (
			readers errgroup.Group
			events  atomic.Int64
		)
		defer func() { stop(); _ = readers.Wait() }() // the readers end with the context
		for range watches {
			stream, err := c.open(watchCtx, http.MethodGet, podsPath+"?watch=true&sendInitialEvents=false&resourceVersionMatch=NotOlderThan", "")
			if err != nil {
				return err
			}
			readers.Go(func() error {
				defer stream.Close()
				for lines := bufio.NewScanner(stream); lines.Scan(); {
					if strings.Contains(lines.Text(), `"changed"`) {
						events.Add(1)
					}
				}
				return nil
			})
		}
		sleep(ctx, settle)

		pids, err := l.agents()
		if err != nil {
			return err
		}
		const changesPerRun = 5
		cpu := figure{name: "100 watches over 5,000 Pods, 1 change/s: agent's CPU", unit: "%", goal: "5 % of a core"}
		for run := range b.runs {
			before, err := cpuTime(pids["n1"])
			if err != nil {
				return err
			}
			start := time.Now()
			for i := range changesPerRun {
				name := names[(run*changesPerRun+i)%pods]
				patch := fmt.Sprintf(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": %q, "annotations": {"changed": "%d"}}}`, name, run)
				if err := c.do(ctx, http.MethodPatch, podsPath+"/"+name+"?fieldManager=bench", patch); err != nil {
					return err
				}
				sleep(ctx, time.Until(start.Add(time.Duration(i+1)*time.Second)))
			}
			after, err := cpuTime(pids["n1"])
			if err != nil {
				return err
			}
			cpu.values = append(cpu.values, 100*(after-before).Seconds()/time.Since(start).Seconds())
		}
		if got, want := events.Load(), int64(watches*changesPerRun*b.runs); got < want {
			return fmt.Errorf("the watches received %d events, want %d", got, want)
		}
		b.report(cpu)
		return nil
	})
}
