package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

const sleepyManifest = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: skein/demo:v1
        readinessProbe: {httpGet: {path: /healthz, port: 8080}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  clusterIP: 10.96.77.1
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  defaultBackend: {service: {name: web, port: {number: 80}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: web
  annotations: {skein.dev/idle-timeout: 1s}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 0
  maxReplicas: 1
`

// wake measures the first request to a sleeping Deployment.
func wake(ctx context.Context, b *bench) error {
	figures := []figure{
		{name: "first request to a sleeping Pod, through the router", unit: "s", goal: "0.4 s"},
		{name: "first request to a sleeping Pod, through its Service", unit: "s", goal: "0.4 s"},
	}
	err := b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		if err := l.apply(sleepyManifest); err != nil {
			return err
		}
		client := place.Node(labName, "n2").Client(false)
		client.Timeout = time.Minute
		for range b.runs {
			for i, url := range []string{"http://127.0.0.1/", "http://10.96.77.1/"} {
				if err := l.until("the Deployment to sleep", time.Minute, func() (bool, error) {
					pods, err := l.skein("get", "pods", "-o", "name")
					return !strings.Contains(pods, "pod/"), err
				}); err != nil {
					return err
				}
				took, err := timed(func() error { return firstRequest(ctx, client, url) })
				if err != nil {
					return err
				}
				figures[i].values = append(figures[i].values, seconds(took))
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("wake a web server: %w", err)
	}
	for _, f := range figures {
		b.report(f)
	}
	return nil
}

func firstRequest(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	res, err := client.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: status %d", url, res.StatusCode)
	}
	_, err = io.Copy(io.Discard, res.Body)
	return err
}
