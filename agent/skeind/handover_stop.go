package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/node/shutdown"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	// readTimeout limits how long the handover waits for the dependencies between services.
	readTimeout = 5 * time.Second
	// stopMargin is how much longer than the requested timeout the agent may take to respond.
	stopMargin = 10 * time.Second
)

// readDependents returns the dependencies between the services of all Compose projects. Any voter
// can answer, even without a leader. On error, the result is incomplete.
func readDependents(ctx context.Context, client skeinv1connect.ClusterServiceClient) (shutdown.Dependents, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	kinds := []string{"deployments", "daemonsets", "jobs"}
	lists := make([]metav1.PartialObjectMetadataList, len(kinds))
	var group errgroup.Group
	for i, kind := range kinds {
		group.Go(func() error {
			resp, err := client.Get(ctx, &skeinv1.GetRequest{Kind: kind, AllNamespaces: true, LabelSelector: "app.kubernetes.io/part-of", Format: skeinv1.Format_FORMAT_JSON})
			if err != nil {
				return fmt.Errorf("list %s: %w", kind, err)
			}
			return json.Unmarshal(resp.GetDocument(), &lists[i])
		})
	}
	err := group.Wait()
	dependents := shutdown.Dependents{}
	for _, list := range lists {
		for i := range list.Items {
			dependents.Add(&list.Items[i].ObjectMeta)
		}
	}
	return dependents, err
}

// stopPods asks the local agent to stop all of its Pods, and copies the progress to out.
func stopPods(ctx context.Context, agent *http.Client, out io.Writer, req shutdown.Request) error {
	ctx, cancel := context.WithTimeout(ctx, req.Timeout+stopMargin)
	defer cancel()
	body, err := json.Marshal(req)
	if err != nil {
		return err
	}
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, agentURL+shutdown.Path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := agent.Do(post)
	if err != nil {
		return fmt.Errorf("stop Pods: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("stop Pods: the agent responded with %s", resp.Status)
	}
	if _, err := io.Copy(out, resp.Body); err != nil {
		return fmt.Errorf("stop Pods: %w", err)
	}
	return nil
}
