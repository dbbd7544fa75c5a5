package logstream

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// startPoll is how often "logs -f" checks whether a container has started.
const startPoll = time.Second

// Follow prints container logs. If no container has started yet, it reports why and, with -f, waits
// for one.
func Follow(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, merged *Merger, request *skeinv1.LogsRequest) error {
	lastMessage := ""
	for {
		err := merged.Follow(ctx, cluster, request)
		if len(merged.Lines) > 0 || request.GetPrevious() || err != nil && connect.CodeOf(err) != connect.CodeNotFound {
			return err
		}
		pod, message := notStarted(ctx, cluster, request)
		switch {
		case message == "" && lastMessage == "":
			return err
		case message == "": // it started after the logs were requested
			lastMessage = ""
			continue
		case !request.GetFollow():
			return clierr.Failed("run \"skein explain pod/"+pod+"\" to see why, or add -f to wait for the Pod to start", "%s", message)
		case message != lastMessage:
			fmt.Fprintln(s.Stderr, textutil.Sanitize(message))
			lastMessage = message
		}
		if !client.Sleep(ctx, startPoll) {
			return ctx.Err()
		}
	}
}

// notStarted returns the first selected Pod and the reason why its container is waiting. It returns
// empty strings if any selected Pod has started the container or has already finished.
func notStarted(ctx context.Context, cluster *client.Cluster, request *skeinv1.LogsRequest) (pod, message string) {
	for _, object := range selectedPods(ctx, cluster, request) {
		name, _ := output.Field(object, "metadata", "name").(string)
		reason := waitingToStart(object, request.GetContainer())
		if reason == "" {
			return "", ""
		}
		if message == "" {
			pod = name
			message = reason
		}
	}
	return pod, message
}

// selectedPods returns the Pods that request selects, skipping any that cannot be read.
func selectedPods(ctx context.Context, cluster *client.Cluster, request *skeinv1.LogsRequest) []map[string]any {
	var pods []map[string]any
	selectors := []string{request.GetLabelSelector()}
	for _, ref := range request.GetObjects() {
		object, _, err := resource.Read(ctx, cluster, ref)
		switch {
		case err != nil:
		case resource.LookupKind(ref.GetKind()).Name == "Pod":
			pods = append(pods, object)
		default:
			selectors = append(selectors, resource.PodSelector(object))
		}
	}
	for _, selector := range slices.DeleteFunc(selectors, func(text string) bool { return text == "" }) {
		resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "pods", Namespace: request.GetNamespace(), LabelSelector: selector, Format: skeinv1.Format_FORMAT_JSON})
		if err != nil {
			continue
		}
		objects, _ := output.SplitList(resp.GetDocument())
		for _, raw := range objects {
			var pod map[string]any
			if json.Unmarshal(raw, &pod) == nil {
				pods = append(pods, pod)
			}
		}
	}
	return pods
}

// waitingToStart returns the reason why a container of pod is waiting. It returns "" if the
// container has started or the Pod has finished. If container is empty, the first waiting container
// is used.
func waitingToStart(pod map[string]any, container string) string {
	if phase := output.Field(pod, "status", "phase"); phase != nil && phase != "Pending" && phase != "Running" {
		return ""
	}
	name, _ := output.Field(pod, "metadata", "name").(string)
	reason := ""
	for _, list := range []string{"initContainerStatuses", "containerStatuses"} {
		statuses, _ := output.Field(pod, "status", list).([]any)
		for _, status := range statuses {
			if container != "" && output.Field(status, "name") != container {
				continue
			}
			if output.Field(status, "state", "running") != nil || output.Field(status, "state", "terminated") != nil || output.Field(status, "lastState", "terminated") != nil {
				return ""
			}
			if waitReason, _ := output.Field(status, "state", "waiting", "reason").(string); waitReason != "" && waitReason != "PodInitializing" {
				reason = waitReason
				container = cmp.Or(container, fmt.Sprint(output.Field(status, "name")))
			}
		}
	}
	conditions, _ := output.Field(pod, "status", "conditions").([]any)
	for _, condition := range conditions {
		if output.Field(condition, "type") == "PodScheduled" && output.Field(condition, "status") == "False" {
			return fmt.Sprintf("pod %q is waiting for a node: %v", name, cmp.Or(output.Field(condition, "message"), output.Field(condition, "reason")))
		}
	}
	if names := resource.ObjectContainers(pod); container == "" && len(names) > 0 {
		container = names[len(names)-1]
	}
	return fmt.Sprintf("container %q in pod %q is waiting to start: %s", container, name, cmp.Or(reason, "ContainerCreating"))
}
