package batch

import (
	"fmt"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
)

// jobHealth tells of a Job that has failed, or does not get on. One that a CronJob made is told of
// by that.
func jobHealth(j *batchv1.Job, pods func() []*corev1.Pod) kind.Health {
	if metav1.GetControllerOfNoCopy(j) != nil || j.DeletionTimestamp != nil {
		return kind.Health{}
	}
	name := "job " + j.Namespace + "/" + j.Name + ": "
	switch Ended(j).Type {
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

// jobProblem says what keeps a Job that has not ended from getting on, "" if nothing does.
func jobProblem(j *batchv1.Job, pods []*corev1.Pod, now time.Time) string {
	for _, p := range pods {
		if core.PodFinished(p) || p.DeletionTimestamp != nil {
			continue
		}
		if held := heldBy(p, now); held != "" {
			return held
		}
		if problem := core.ProblemOf(p); problem.Severity >= core.Unschedulable {
			return p.Name + ": " + core.WhyNotReady(p)
		}
	}
	switch r := RecordOf(j); {
	case has(j, batchv1.JobSuspended):
	case r.Run.N > 0:
		return fmt.Sprintf("%s failed; %s: %s", kind.Count(int(j.Status.Failed), "Pod"), r.LastFailed, r.LastWhy)
	case r.Run.Ignored > 0 && j.Status.Active == 0:
		return fmt.Sprintf("it backs off after %s that podFailurePolicy ignores; %s: %s", kind.Count(r.Run.Ignored, "failure"), r.LastFailed, r.LastWhy)
	}
	return ""
}

// howToEnd is the way out of what heldBy tells.
const howToEnd = "Make that container an init container with restartPolicy: Always, which ends with the others, or have it end by itself."

// heldBy names the containers that keep a Pod from ending while others have done their work, ""
// if there are none.
func heldBy(p *corev1.Pod, now time.Time) string {
	ended, runs := "", ""
	for i := range p.Status.ContainerStatuses {
		switch s := &p.Status.ContainerStatuses[i]; {
		case s.State.Terminated != nil && s.State.Terminated.ExitCode == 0:
			ended = s.Name + " has ended"
			if at := s.State.Terminated.FinishedAt; !at.IsZero() {
				ended = s.Name + " ended " + duration.HumanDuration(max(0, now.Sub(at.Time))) + " ago"
			}
		case s.State.Running != nil:
			runs = s.Name
		}
	}
	if ended == "" || runs == "" {
		return ""
	}
	return fmt.Sprintf("%s: container %s, %s still runs, and the Job waits for it", p.Name, ended, runs)
}

// jobProgress tells "apply" that a Job is under way, and whoever waits how it ended: a Job may
// take days, so that nobody waits for its end without having asked for it.
func jobProgress(j *batchv1.Job, _ []*corev1.Pod) kind.Progress {
	out := kind.Progress{Summary: progressText(j)}
	switch c := Ended(j); {
	case c.Type == batchv1.JobComplete:
		out.Done = true
	case c.Type == batchv1.JobFailed:
		out.Failure = kind.OneLine(c.Message)
	case has(j, batchv1.JobSuspended):
		out.Done = true
	case j.Spec.Parallelism != nil && *j.Spec.Parallelism == 0:
		out.Done, out.Summary = true, out.Summary+", paused by parallelism: 0"
	case j.Status.Ready != nil && *j.Status.Ready > 0 && *j.Status.Ready >= j.Status.Active:
		out.Done = true
	case j.Status.StartTime == nil:
		out.Summary = ""
	}
	return out
}

func explainJob(e *kind.Explanation, j *batchv1.Job, from kind.Facts) {
	pods, r := from.Pods(j), RecordOf(j)
	e.State = e.Object + ": " + JobText(j)
	if c := JobCondition(j, batchv1.JobFailed); c.Status == corev1.ConditionTrue {
		e.Add("failed", c.LastTransitionTime.Time, "Why it failed: "+c.Reason, kind.OneLine(c.Message))
	}
	if Ended(j).Type == "" {
		for _, p := range pods {
			if held := heldBy(p, e.Now); held != "" {
				e.Add("held", e.Now, "Why it does not end: "+held, howToEnd)
			}
		}
		explainLost(e, pods)
		if problem := jobProblem(j, pods, e.Now); problem != "" && len(e.Matters) == 0 {
			e.Add("waiting", e.Now, "Why it does not get on: "+problem)
		}
		explainStopping(e, j, pods)
	}
	core.ExplainNodes(e, pods, from)
	if r.LastWhy != "" {
		e.Add("pod-failed", r.Run.Last.Time, "Why pod/"+r.LastFailed+" failed: "+kind.OneLine(r.LastWhy), "See its output: \"skein logs "+r.LastFailed+"\".")
	}
	if r.Moved > 0 {
		e.Add("moved", e.Now, fmt.Sprintf("Its Pods were %s: %s", movedText(r), kind.OneLine(r.LastMoved)), "That counts as no failure.")
	}
	if len(e.Matters) == 0 {
		e.Add("fine", e.Now, "Nothing about it wants explaining.")
	}
}

// explainStopping tells of Pods that are being stopped, and for whose end their Job waits.
func explainStopping(e *kind.Explanation, j *batchv1.Job, pods []*corev1.Pod) {
	then := "The next Pod waits for the end of that one, so that the program does not run twice at once."
	switch {
	case has(j, batchv1.JobFailureTarget) || has(j, batchv1.JobSuccessCriteriaMet):
		then = "The Job ends once that Pod has."
	case Overlaps(&j.Spec) || has(j, batchv1.JobSuspended):
		return
	}
	for _, p := range pods {
		if p.DeletionTimestamp != nil && !core.PodFinished(p) && p.Status.Reason != core.ReasonLeaseHeld {
			e.Add("stopping", e.Now, fmt.Sprintf("Why it does not get on: pod/%s is still being stopped on %s", p.Name, p.Spec.NodeName), then)
		}
	}
}

// explainLost tells of Pods whose place no other takes until their lease is over.
func explainLost(e *kind.Explanation, pods []*corev1.Pod) {
	for _, p := range pods {
		if p.DeletionTimestamp != nil && p.Status.Reason == core.ReasonLeaseHeld {
			e.Add("lost", e.Now, fmt.Sprintf("Why it does not get on: pod/%s was on %s, which is lost", p.Name, p.Spec.NodeName), core.FirstLine(p.Status.Message))
		}
	}
}
