// Package job follows a Job to completion and cleans up one-off workloads.
package job

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/logstream"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/signals/interrupt"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// removeTimeout limits the cleanup for "run --rm", which also runs after an interrupt.
const removeTimeout = 10 * time.Second

// Remove deletes the object that "run --rm" created, regardless of its state, and reports whether
// it succeeded.
func Remove(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef) bool {
	ctx, cancel := interrupt.Cleanup(ctx, removeTimeout)
	defer cancel()
	_, err := cluster.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{ref}, GraceSeconds: 0, IgnoreNotFound: true})
	if err != nil {
		fmt.Fprintf(s.Stderr, "warning: could not delete %s: %s\n", resource.FormatRef(ref), textutil.Sanitize(clierr.From(err).Message))
	}
	return err == nil
}

// Follow waits for a Job to start and then streams the output of its Pods until it finishes.
func Follow(ctx context.Context, s *cmdutil.Session, waiter *wait.Waiter, ref *skeinv1.ObjectRef, applied []*skeinv1.Applied) (*Result, error) {
	cluster := waiter.Cluster
	if err := waiter.All(ctx, applied, false); err != nil {
		var f *clierr.Failure
		if ctx.Err() != nil || errors.As(err, &f) && f.Code == clierr.ExitNotConverged {
			return nil, err
		} // otherwise the Job has already finished; its result is read below
	}
	var result Result
	seen := map[string]bool{}
	err := wait.Reconnect(ctx, s, func(ctx context.Context, alive func()) error {
		stream, err := cluster.Watch(ctx, &skeinv1.GetRequest{Kind: "job", Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON})
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close() }() // Receive reports any error
		for {
			message, err := stream.Receive()
			if err != nil {
				return err
			}
			alive()
			if json.Unmarshal(message.GetDocument(), &result) != nil || result.Name == "" {
				continue // a sync marker, not an object
			}
			if err := showPods(ctx, s, cluster, ref, seen); err != nil {
				return err
			}
			if result.Condition() != "" {
				return wait.ErrConditionMet
			}
		}
	})
	if !errors.Is(err, wait.ErrConditionMet) {
		if ctx.Err() != nil {
			return nil, &clierr.Failure{Message: "stopped waiting for " + resource.FormatRef(ref) + "; it is still running", Hint: "skein logs -f " + resource.FormatRef(ref), Code: clierr.ExitCanceled}
		}
		return nil, err
	}
	return &result, nil
}

// A Result is a Job, with the methods that describe its outcome.
type Result struct{ batchv1.Job }

// Condition returns "Complete" or "Failed", or "" if the Job has not finished.
func (j *Result) Condition() string {
	for _, c := range j.Status.Conditions {
		if c.Status == "True" && (c.Type == "Complete" || c.Type == "Failed") {
			return string(c.Type)
		}
	}
	return ""
}

// duration returns how long a completed Job has run.
func (j *Result) duration() time.Duration {
	if j.Status.StartTime == nil || j.Status.CompletionTime == nil {
		return 0
	}
	return j.Status.CompletionTime.Sub(j.Status.StartTime.Time)
}

// jobRecord is the cluster's record of a Job's Pods.
type jobRecord struct {
	LastExit   int    `json:"lastExit"` // exit code of the last Pod that exited on its own
	LastFailed string `json:"lastFailed"`
	LastWhy    string `json:"lastWhy"`
}

func (j *Result) record() (r jobRecord) {
	_ = json.Unmarshal([]byte(j.Annotations["skein.dev/job-record"]), &r) // absent if there is no record
	return r
}

// failureReason returns why a Job failed. For a Job without retries, it returns how the program
// exited instead of the condition's message. That message mentions a backoff limit, which a user of
// "run --once" never set.
func (j *Result) failureReason() string {
	r := j.record()
	noRetries := j.Spec.BackoffLimit != nil && *j.Spec.BackoffLimit == 0
	for _, c := range j.Status.Conditions {
		switch {
		case c.Type != "Failed":
		case noRetries && c.Reason == "BackoffLimitExceeded" && r.LastWhy != "":
			return r.LastWhy + ", in pod/" + r.LastFailed
		default:
			return c.Message
		}
	}
	return ""
}

// ReportOptions holds the flags that affect ReportResult.
type ReportOptions struct {
	Quiet   bool
	Removed bool // --rm: a failed Job cannot be explained later
}

// ReportResult prints that a Job has completed, or returns its failure.
func ReportResult(s *cmdutil.Session, opt ReportOptions, ref *skeinv1.ObjectRef, result *Result) error {
	if result.Condition() == "Complete" {
		if !opt.Quiet {
			fmt.Fprintf(s.Stderr, "%s completed in %s\n", textutil.Sanitize(resource.FormatRef(ref)), result.duration())
		}
		return nil
	}
	out := &clierr.Failure{Message: resource.FormatRef(ref) + " failed: " + result.failureReason(), Hint: "run \"skein explain " + resource.FormatRef(ref) + "\" to see why", Code: cmp.Or(result.record().LastExit, clierr.ExitFailed)}
	if opt.Removed {
		out.Hint = ""
	}
	return out
}

// showPods streams the output of each Pod of a Job until that Pod exits. It skips the Pods in seen.
func showPods(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef, seen map[string]bool) error {
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: "pods", Namespace: ref.GetNamespace(), LabelSelector: "batch.kubernetes.io/job-name=" + ref.GetName(), Format: skeinv1.Format_FORMAT_JSON,
	})
	if err != nil {
		return err
	}
	documents, err := output.SplitList(resp.GetDocument())
	if err != nil {
		return err
	}
	var pods []corev1.Pod
	for _, document := range documents {
		var pod corev1.Pod
		if json.Unmarshal(document, &pod) == nil && hasRun(&pod) && !seen[pod.Name] {
			pods = append(pods, pod)
		}
	}
	slices.SortFunc(pods, func(a, b corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	for _, pod := range pods {
		if len(seen) > 0 {
			fmt.Fprintf(s.Stderr, "restarting from the beginning in pod/%s on %s\n", textutil.Sanitize(pod.Name), textutil.Sanitize(pod.Spec.NodeName))
		}
		seen[pod.Name] = true
		request := &skeinv1.LogsRequest{
			Namespace: ref.GetNamespace(), Follow: true, TailLines: -1, Batches: true,
			Objects: []*skeinv1.ObjectRef{{Kind: "pod", Namespace: ref.GetNamespace(), Name: pod.Name}},
		}
		lines := &logstream.Merger{Session: s, W: bufio.NewWriterSize(s.Stdout, 64<<10), Label: logstream.LabelNever, Pods: map[string]*logstream.Source{}, Lines: map[string]*logstream.Line{}}
		if err := lines.Follow(ctx, cluster, request); err != nil {
			if ctx.Err() != nil {
				return err
			}
			fmt.Fprintf(s.Stderr, "pod/%s and the rest of its output were lost; the Job continues in another Pod\n", textutil.Sanitize(pod.Name))
		}
	}
	return nil
}

func hasRun(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool {
		return c.State.Running != nil || c.State.Terminated != nil
	})
}
