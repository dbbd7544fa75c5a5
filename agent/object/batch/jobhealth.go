package batch

import (
	"fmt"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
)

// jobHealth reports a Job that has failed or is stuck. A CronJob's Jobs are reported by the CronJob
// instead.
func jobHealth(j *batchv1.Job, pods func() []*corev1.Pod) kind.Health {
	if kind.BuiltinController(j) != nil || j.DeletionTimestamp != nil {
		return kind.Health{}
	}
	name := "job " + j.Namespace + "/" + j.Name + ": "
	switch FinishedCondition(j).Type {
	case batchv1.JobFailed:
		return kind.Health{Problems: []string{name + JobText(j)}}
	case batchv1.JobComplete:
		return kind.Health{}
	}
	if problem := jobProblem(j, pods(), time.Now()); problem != "" {
		return kind.Health{Problems: []string{name + problem}}
	}
	return kind.Health{}
}

// jobProblem describes why an unfinished Job is not progressing, or returns "".
func jobProblem(j *batchv1.Job, pods []*corev1.Pod, now time.Time) string {
	for _, p := range pods {
		if core.PodFinished(p) || p.DeletionTimestamp != nil {
			continue
		}
		if held := lingeringContainer(p, now); held != "" {
			return held
		}
		if problem := core.ProblemOf(p); problem.Severity >= core.Unschedulable {
			return p.Name + ": " + core.WhyNotReady(p)
		}
	}
	switch r := RecordOf(j); {
	case hasCondition(j, batchv1.JobSuspended):
	case r.Run.N > 0:
		return fmt.Sprintf("%s failed; %s: %s", kind.Count(int(j.Status.Failed), "Pod"), r.LastFailed, r.LastWhy)
	case r.Run.Ignored > 0 && j.Status.Active == 0:
		return fmt.Sprintf("backing off after %s ignored by podFailurePolicy; %s: %s", kind.Count(r.Run.Ignored, "failure"), r.LastFailed, r.LastWhy)
	}
	return ""
}

// sidecarAdvice is the fix for the problem that lingeringContainer reports.
const sidecarAdvice = "Make that container exit on its own, or make it an init container with restartPolicy: " +
	"Always so that it stops when the other containers exit."

// lingeringContainer describes a container that keeps a Pod running after another has succeeded, or
// returns "".
func lingeringContainer(p *corev1.Pod, now time.Time) string {
	finished := ""
	running := ""
	for i := range p.Status.ContainerStatuses {
		switch s := &p.Status.ContainerStatuses[i]; {
		case s.State.Terminated != nil && s.State.Terminated.ExitCode == 0:
			finished = s.Name + " has finished"
			if at := s.State.Terminated.FinishedAt; !at.IsZero() {
				finished = s.Name + " finished " + duration.HumanDuration(max(0, now.Sub(at.Time))) + " ago"
			}
		case s.State.Running != nil:
			running = s.Name
		}
	}
	if finished == "" || running == "" {
		return ""
	}
	return fmt.Sprintf("%s: container %s, but the Job is waiting for %s, which is still running", p.Name, finished, running)
}

// jobProgress reports done as soon as a Job is running, so that "apply" does not block on a Job
// that may take days. It also reports the Job's outcome, for callers that wait for the Job to
// finish.
func jobProgress(j *batchv1.Job, _ []*corev1.Pod) kind.Progress {
	out := kind.Progress{Summary: progressText(j)}
	switch c := FinishedCondition(j); {
	case c.Type == batchv1.JobComplete:
		out.Done = true
	case c.Type == batchv1.JobFailed:
		out.Failure = kind.OneLine(c.Message)
	case hasCondition(j, batchv1.JobSuspended):
		out.Done = true
	case j.Spec.Parallelism != nil && *j.Spec.Parallelism == 0:
		out.Done = true
		out.Summary = out.Summary + ", paused by parallelism: 0"
	case j.Status.Ready != nil && *j.Status.Ready > 0 && *j.Status.Ready >= j.Status.Active:
		out.Done = true
	case j.Status.StartTime == nil:
		out.Summary = ""
	}
	return out
}

func explainJob(e *kind.Explanation, j *batchv1.Job, facts kind.Facts) {
	pods := facts.Pods(j)
	r := RecordOf(j)
	e.State = e.Object + ": " + JobText(j)
	if c := JobCondition(j, batchv1.JobFailed); c.Status == corev1.ConditionTrue {
		e.Add("failed", c.LastTransitionTime.Time, "The Job failed: "+c.Reason, kind.OneLine(c.Message))
	}
	if FinishedCondition(j).Type == "" {
		for _, p := range pods {
			if held := lingeringContainer(p, e.Now); held != "" {
				e.Add("held", e.Now, "The Job cannot finish: "+held, sidecarAdvice)
			}
		}
		explainLost(e, pods)
		if problem := jobProblem(j, pods, e.Now); problem != "" && len(e.Findings) == 0 {
			e.Add("waiting", e.Now, "The Job is stuck: "+problem)
		}
		explainStopping(e, j, pods)
	}
	core.ExplainNodes(e, pods, facts)
	if r.LastWhy != "" {
		e.Add("pod-failed", r.Run.Last.Time, "pod/"+r.LastFailed+" failed: "+kind.OneLine(r.LastWhy), `To see its output, run "skein logs `+r.LastFailed+"\".")
	}
	if r.Moved > 0 {
		e.Add("moved", e.Now, fmt.Sprintf("The Job's Pods were %s: %s", movedText(r), kind.OneLine(r.LastMoved)), "A Pod that is moved does not count as failed.")
	}
	if len(e.Findings) == 0 {
		e.Add("fine", e.Now, "No problems found.")
	}
}

// explainStopping explains which terminating Pods a Job is waiting for.
func explainStopping(e *kind.Explanation, j *batchv1.Job, pods []*corev1.Pod) {
	next := "The next Pod starts after this one exits, so that two instances never run at once."
	switch {
	case hasCondition(j, batchv1.JobFailureTarget) || hasCondition(j, batchv1.JobSuccessCriteriaMet):
		next = "The Job finishes once that Pod has exited."
	case Overlaps(&j.Spec) || hasCondition(j, batchv1.JobSuspended):
		return
	}
	for _, p := range pods {
		if p.DeletionTimestamp != nil && !core.PodFinished(p) && p.Status.Reason != core.ReasonLeaseHeld {
			e.Add("stopping", e.Now, fmt.Sprintf("The Job is waiting: pod/%s is still stopping on %s", p.Name, p.Spec.NodeName), next)
		}
	}
}

// explainLost explains which Pods cannot be replaced until their lease expires.
func explainLost(e *kind.Explanation, pods []*corev1.Pod) {
	for _, p := range pods {
		if p.DeletionTimestamp != nil && p.Status.Reason == core.ReasonLeaseHeld {
			e.Add("lost", e.Now, fmt.Sprintf("The next Pod cannot start yet: pod/%s was on %s, which is lost", p.Name, p.Spec.NodeName), core.FirstLine(p.Status.Message))
		}
	}
}
