package cli

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// job is what "run --once" makes in the place of a Deployment.
type job struct {
	APIVersion string  `json:"apiVersion"`
	Kind       string  `json:"kind"`
	Metadata   meta    `json:"metadata"`
	Spec       jobSpec `json:"spec"`
}

type jobSpec struct {
	BackoffLimit *int `json:"backoffLimit,omitempty"`
	Template     struct {
		Metadata meta    `json:"metadata"`
		Spec     podOnce `json:"spec"`
	} `json:"template"`
}

// jobManifest describes a Job that runs once, by the flags of run.
func (s *session) jobManifest(c *cli.Context, volumes []mountedVolume) ([]byte, error) {
	main, err := s.runContainer(c)
	if err != nil {
		return nil, err
	}
	labels, err := labelsOfRun(c)
	if err != nil {
		return nil, err
	}
	return jobOf(c, main, main.mount(volumes), labels, new(int))
}

// jobOf is a Job with one container, whose name it has. retries may be nil, for as many as usual.
func jobOf(c *cli.Context, main container, mounted []podVolume, labels map[string]string, retries *int) ([]byte, error) {
	one := job{APIVersion: "batch/v1", Kind: "Job", Metadata: meta{Name: main.Name, Namespace: c.String("namespace"), Labels: labels}}
	one.Spec.BackoffLimit = retries
	one.Spec.Template.Metadata.Labels = labels
	one.Spec.Template.Spec = podOnce{RestartPolicy: "Never", Containers: []interactable{{container: main}}, Volumes: mounted}
	document, err := json.Marshal(one)
	if err != nil {
		return nil, fmt.Errorf("encode the job: %w", err)
	}
	return document, nil
}

// runOnce runs a Job, shows what it writes, and ends with its exit code.
func (s *session) runOnce(c *cli.Context) error {
	if c.Int("replicas") != 1 || c.Bool("stdin") || c.Bool("tty") {
		return usageError("usage: "+usageLine(c.Command), "--once runs one Pod to its end, without input; -it runs one at this terminal")
	}
	if c.Bool("rm") && c.Bool("no-wait") {
		return usageError("set ttlSecondsAfterFinished in a manifest of kind Job", "--rm deletes the Job when it has ended, and --no-wait does not wait for that")
	}
	volumes, err := volumesOfRun(c)
	if err != nil {
		return err
	}
	document, err := s.jobManifest(c, volumes)
	if err != nil {
		return err
	}
	if format := c.String("output"); format != "" && (format != "name" || !c.Bool("no-wait") && !c.Bool("dry-run")) {
		return s.printWithClaims(c, volumes, document, format)
	}
	cluster, err := s.connect(c)
	if err != nil {
		return err
	}
	if document, err = s.withClaims(c, cluster, volumes, document); err != nil {
		return err
	}
	wait, err := s.newWaiting(c, cluster)
	if err != nil {
		return err
	}
	name := c.Args().First()
	answer, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "run " + name, Namespace: cluster.namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	if connect.CodeOf(err) == connect.CodeAlreadyExists {
		f := explain(err)
		f.hint = fmt.Sprintf("run it anew: \"skein delete job/%s\" first, or give it another name; --rm deletes it when it has ended", name)
		return f
	}
	if err != nil {
		return err
	}
	s.warn(answer.GetWarnings())
	if c.Bool("dry-run") || c.Bool("no-wait") {
		note := ""
		if c.Bool("dry-run") {
			note = " (dry run)"
		}
		for _, applied := range answer.GetApplied() {
			s.did(c, applied.GetObject(), applied.GetAction()+note)
		}
		return nil
	}
	ref := &skeinv1.ObjectRef{Kind: "job", Namespace: cluster.namespace, Name: name}
	ended, err := s.followJob(c, wait, ref, answer.GetApplied())
	deleted := c.Bool("rm") && s.removeRun(c.Context, cluster, ref)
	switch {
	case err == nil:
		return s.tellEnd(c, ref, ended)
	case deleted:
		return givenUp(ref, err)
	}
	return err
}

// givenUp tells of a Job that --rm has deleted before its end. err is why nobody waits for it any more,
// and speaks of it as if it went on.
func givenUp(ref *skeinv1.ObjectRef, err error) error {
	f := *explain(err)
	if f.code == exitCancelled {
		return &failure{message: "no longer waiting for " + shown(ref) + "; it is stopped and deleted, as --rm asks", code: f.code}
	}
	for _, untrue := range []string{"; it stays accepted", "; the change stays accepted"} {
		f.message, _, _ = strings.Cut(f.message, untrue)
	}
	f.message += "; the Job is stopped and deleted, as --rm asks"
	if f.hint = ""; f.code == exitNotConverged {
		f.hint = "give it longer to start with --timeout, or keep it for a look: leave out --rm"
	}
	return &f
}

// seeJob follows a Job, and tells how it ended.
func (s *session) seeJob(c *cli.Context, cluster *cluster, ref *skeinv1.ObjectRef, applied []*skeinv1.Applied) error {
	wait, err := s.newWaiting(c, cluster)
	if err != nil {
		return err
	}
	ended, err := s.followJob(c, wait, ref, applied)
	if err != nil {
		return err
	}
	return s.tellEnd(c, ref, ended)
}

// followJob waits until a Job runs, and shows what its Pods write until it has ended.
func (s *session) followJob(c *cli.Context, wait *waiting, ref *skeinv1.ObjectRef, applied []*skeinv1.Applied) (*endedJob, error) {
	cluster := wait.cluster
	if err := wait.all(c.Context, applied, false); err != nil {
		var f *failure
		if c.Context.Err() != nil || errors.As(err, &f) && f.code == exitNotConverged {
			return nil, err
		} // else it has ended already, of which more is told below
	}
	var ended endedJob
	seen := map[string]bool{}
	err := s.keep(c.Context, func(ctx context.Context, alive func()) error {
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
			if err := s.showPods(ctx, cluster, ref, seen); err != nil {
				return err
			}
			if ended.condition() != "" {
				return errMet
			}
		}
	})
	if !errors.Is(err, errMet) {
		if c.Context.Err() != nil {
			return nil, &failure{message: "no longer waiting for " + shown(ref) + "; it goes on", hint: "skein logs -f " + shown(ref), code: exitCancelled}
		}
		return nil, err
	}
	return &ended, nil
}

// endedJob is what a Job says of its end.
type endedJob struct {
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

// condition is Complete or Failed, "" of a Job that has not ended.
func (j *endedJob) condition() string {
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

func (j *endedJob) record() (r jobRecord) {
	_ = json.Unmarshal([]byte(j.Metadata.Annotations["skein.dev/job-record"]), &r) // without one it is empty
	return r
}

// whyFailed says why a Job has failed. Of one that allows no retry it says how the program ended:
// its condition speaks of a backoff limit, which the user of "run --once" has not given.
func (j *endedJob) whyFailed() string {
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

func (s *session) tellEnd(c *cli.Context, ref *skeinv1.ObjectRef, ended *endedJob) error {
	if ended.condition() == "Complete" {
		if !c.Bool("quiet") {
			fmt.Fprintf(s.stderr, "%s is complete after %s\n", clean(shown(ref)), ended.Status.CompletionTime.Sub(ended.Status.StartTime))
		}
		return nil
	}
	out := &failure{message: shown(ref) + " has failed: " + ended.whyFailed(), hint: "see why with \"skein explain " + shown(ref) + "\"", code: cmp.Or(ended.record().LastExit, exitFailed)}
	if c.Bool("rm") {
		out.hint = ""
	}
	return out
}

// showPods prints what the Pods of a Job write until they end, each once.
func (s *session) showPods(ctx context.Context, cluster *cluster, ref *skeinv1.ObjectRef, seen map[string]bool) error {
	answer, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: "pods", Namespace: ref.GetNamespace(), LabelSelector: "batch.kubernetes.io/job-name=" + ref.GetName(), Format: skeinv1.Format_FORMAT_JSON,
	})
	if err != nil {
		return err
	}
	documents, err := objectsOf(answer.GetDocument())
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
			fmt.Fprintf(s.stderr, "the program starts again from its beginning, in pod/%s on %s\n", clean(pod.Metadata.Name), clean(pod.Spec.NodeName))
		}
		seen[pod.Metadata.Name] = true
		request := &skeinv1.LogsRequest{
			Namespace: ref.GetNamespace(), Follow: true, TailLines: -1, Batches: true,
			Objects: []*skeinv1.ObjectRef{{Kind: "pod", Namespace: ref.GetNamespace(), Name: pod.Metadata.Name}},
		}
		lines := &merged{session: s, w: bufio.NewWriterSize(s.stdout, 64<<10), label: labelNever, pods: map[string]*source{}, lines: map[string]*line{}}
		if err := lines.follow(ctx, cluster, request); err != nil {
			if ctx.Err() != nil {
				return err
			}
			fmt.Fprintf(s.stderr, "pod/%s is gone with the rest of its output; the Job goes on elsewhere\n", clean(pod.Metadata.Name))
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
