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

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/logstream"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// removeWait is how long the Pod of "run --rm" may take to be deleted, also
// when the person has given up.
const removeWait = 10 * time.Second

// Remove deletes what "run --rm" has made, whatever became of it, and tells whether it is gone.
func Remove(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeWait)
	defer cancel()
	_, err := cluster.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{ref}, GraceSeconds: 0, IgnoreNotFound: true})
	if err != nil {
		fmt.Fprintf(s.Stderr, "warning: %s is left: %s\n", resource.FormatRef(ref), textutil.Sanitize(clierr.From(err).Message))
	}
	return err == nil
}

// Run follows a Job, and tells how it ended.
func Run(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef, applied []*skeinv1.Applied) error {
	wait, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	ended, err := Follow(s, c, wait, ref, applied)
	if err != nil {
		return err
	}
	return ReportResult(s, c, ref, ended)
}

// Follow waits until a Job runs, and shows what its Pods write until it has ended.
func Follow(s *cmdutil.Session, c *cli.Context, waiter *wait.Waiter, ref *skeinv1.ObjectRef, applied []*skeinv1.Applied) (*Result, error) {
	cluster := waiter.Cluster
	if err := waiter.All(c.Context, applied, false); err != nil {
		var f *clierr.Failure
		if c.Context.Err() != nil || errors.As(err, &f) && f.Code == clierr.ExitNotConverged {
			return nil, err
		} // else it has ended already, of which more is told below
	}
	var ended Result
	seen := map[string]bool{}
	err := wait.Reconnect(c.Context, s, func(ctx context.Context, alive func()) error {
		stream, err := cluster.Watch(ctx, &skeinv1.GetRequest{Kind: "job", Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON})
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close() }() // what matters was said by Receive
		for {
			message, err := stream.Receive()
			if err != nil {
				return err
			}
			alive()
			if json.Unmarshal(message.GetDocument(), &ended) != nil || ended.Metadata.Name == "" {
				continue // no object, but that all of them have been sent
			}
			if err := showPods(ctx, s, cluster, ref, seen); err != nil {
				return err
			}
			if ended.Condition() != "" {
				return wait.ErrConditionMet
			}
		}
	})
	if !errors.Is(err, wait.ErrConditionMet) {
		if c.Context.Err() != nil {
			return nil, &clierr.Failure{Message: "no longer waiting for " + resource.FormatRef(ref) + "; it goes on", Hint: "skein logs -f " + resource.FormatRef(ref), Code: clierr.ExitCanceled}
		}
		return nil, err
	}
	return &ended, nil
}

// Result is what a Job says of its end.
type Result struct {
	Metadata struct {
		Name        string            `json:"name"`
		Annotations map[string]string `json:"annotations"`
	} `json:"metadata"`
	Spec struct {
		BackoffLimit *int `json:"backoffLimit"`
	} `json:"spec"`
	Status struct {
		StartTime      time.Time `json:"startTime"`
		CompletionTime time.Time `json:"completionTime"`
		Conditions     []struct {
			Type    string `json:"type"`
			Status  string `json:"status"`
			Reason  string `json:"reason"`
			Message string `json:"message"`
		} `json:"conditions"`
	} `json:"status"`
}

// Condition is Complete or Failed, "" of a Job that has not ended.
func (j *Result) Condition() string {
	for _, c := range j.Status.Conditions {
		if c.Status == "True" && (c.Type == "Complete" || c.Type == "Failed") {
			return c.Type
		}
	}
	return ""
}

// jobRecord is what the cluster remembers of the Pods of a Job.
type jobRecord struct {
	LastExit   int    `json:"lastExit"` // of the last Pod that ended by itself
	LastFailed string `json:"lastFailed"`
	LastWhy    string `json:"lastWhy"`
}

func (j *Result) record() (r jobRecord) {
	_ = json.Unmarshal([]byte(j.Metadata.Annotations["skein.dev/job-record"]), &r) // without one it is empty
	return r
}

// whyFailed says why a Job has failed. Of one that allows no retry it says how the program ended:
// its condition speaks of a backoff limit, which the user of "run --once" has not given.
func (j *Result) whyFailed() string {
	r, once := j.record(), j.Spec.BackoffLimit != nil && *j.Spec.BackoffLimit == 0
	for _, c := range j.Status.Conditions {
		switch {
		case c.Type != "Failed":
		case once && c.Reason == "BackoffLimitExceeded" && r.LastWhy != "":
			return r.LastWhy + ", in pod/" + r.LastFailed
		default:
			return c.Message
		}
	}
	return ""
}

func ReportResult(s *cmdutil.Session, c *cli.Context, ref *skeinv1.ObjectRef, ended *Result) error {
	if ended.Condition() == "Complete" {
		if !c.Bool("quiet") {
			fmt.Fprintf(s.Stderr, "%s is complete after %s\n", textutil.Sanitize(resource.FormatRef(ref)), ended.Status.CompletionTime.Sub(ended.Status.StartTime))
		}
		return nil
	}
	out := &clierr.Failure{Message: resource.FormatRef(ref) + " has failed: " + ended.whyFailed(), Hint: "see why with \"skein explain " + resource.FormatRef(ref) + "\"", Code: cmp.Or(ended.record().LastExit, clierr.ExitFailed)}
	if c.Bool("rm") {
		out.Hint = ""
	}
	return out
}

// showPods prints what the Pods of a Job write until they end, each once.
func showPods(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef, seen map[string]bool) error {
	answer, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: "pods", Namespace: ref.GetNamespace(), LabelSelector: "batch.kubernetes.io/job-name=" + ref.GetName(), Format: skeinv1.Format_FORMAT_JSON,
	})
	if err != nil {
		return err
	}
	documents, err := output.SplitList(answer.GetDocument())
	if err != nil {
		return err
	}
	var pods []onePod
	for _, document := range documents {
		var pod onePod
		if json.Unmarshal(document, &pod) == nil && pod.hasRun() && !seen[pod.Metadata.Name] {
			pods = append(pods, pod)
		}
	}
	slices.SortFunc(pods, func(a, b onePod) int { return a.Metadata.Created.Compare(b.Metadata.Created) })
	for _, pod := range pods {
		if len(seen) > 0 {
			fmt.Fprintf(s.Stderr, "the program starts again from its beginning, in pod/%s on %s\n", textutil.Sanitize(pod.Metadata.Name), textutil.Sanitize(pod.Spec.NodeName))
		}
		seen[pod.Metadata.Name] = true
		request := &skeinv1.LogsRequest{
			Namespace: ref.GetNamespace(), Follow: true, TailLines: -1, Batches: true,
			Objects: []*skeinv1.ObjectRef{{Kind: "pod", Namespace: ref.GetNamespace(), Name: pod.Metadata.Name}},
		}
		lines := &logstream.Merger{Session: s, W: bufio.NewWriterSize(s.Stdout, 64<<10), Label: logstream.LabelNever, Pods: map[string]*logstream.Source{}, Lines: map[string]*logstream.Line{}}
		if err := lines.Follow(ctx, cluster, request); err != nil {
			if ctx.Err() != nil {
				return err
			}
			fmt.Fprintf(s.Stderr, "pod/%s is gone with the rest of its output; the Job goes on elsewhere\n", textutil.Sanitize(pod.Metadata.Name))
		}
	}
	return nil
}

// onePod is what tells whether a Pod has written anything.
type onePod struct {
	Metadata struct {
		Name    string    `json:"name"`
		Created time.Time `json:"creationTimestamp"`
	} `json:"metadata"`
	Spec struct {
		NodeName string `json:"nodeName"`
	} `json:"spec"`
	Status struct {
		Containers []struct {
			State map[string]any `json:"state"`
		} `json:"containerStatuses"`
	} `json:"status"`
}

func (p *onePod) hasRun() bool {
	for _, c := range p.Status.Containers {
		if c.State["running"] != nil || c.State["terminated"] != nil {
			return true
		}
	}
	return false
}
