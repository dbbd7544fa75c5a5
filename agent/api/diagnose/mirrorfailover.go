package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
)

const (
	// failoverNoteAge is how long status has a note about a failover.
	failoverNoteAge = 24 * time.Hour
	// A notice about a failover waits up to noticeDelay for the Pods, so that it can say how long
	// they took. It is offered until noticeAge, which outlasts an election.
	noticeDelay = time.Minute
	noticeAge   = 10 * time.Minute
	// replacementDelay is how soon after a failover its Pods are created. Later ones have another
	// cause.
	replacementDelay = 15 * time.Second
)

// addMirrorFailovers adds a note and a notice for each recent failover. The volumes of a namespace
// that left a node at the same time count as one failover.
func (dg *Diagnoser) addMirrorFailovers(o *Overview, all []*mirroredVolume) {
	var ids []string
	events := map[string][]*mirroredVolume{}
	for _, v := range all {
		f := v.recorded.Mirror.Failover
		if f == nil || dg.Cfg.Now().Sub(f.At) > failoverNoteAge {
			continue
		}
		id := fmt.Sprintf("%s/failover:%s:%d", v.Spec.ClaimRef.Namespace, f.From, f.At.UnixMilli())
		if f.Forced {
			id += ":" + v.Spec.ClaimRef.Name // each volume loses different writes
		}
		if events[id] == nil {
			ids = append(ids, id)
		}
		events[id] = append(events[id], v)
	}
	for _, id := range ids {
		f := events[id][0].recorded.Mirror.Failover
		text, settled := describeFailover(events[id])
		o.Notes = append(o.Notes, text)

		switch age := dg.Cfg.Now().Sub(f.At); {
		case age >= noticeAge:
		case settled || age >= noticeDelay:
			o.Notices = append(o.Notices, failoverNotice(id, text, events[id]))
		default:
			o.EarlyNotices = append(o.EarlyNotices, failoverNotice(id, text, events[id]))
		}
	}
}

// failoverNotice returns the notice for the volumes of one failover. A loss of writes has no Cause, so
// that it neither waits for the node's message nor is overlooked in it.
func failoverNotice(id, text string, volumes []*mirroredVolume) Problem {
	f := volumes[0].recorded.Mirror.Failover
	p := objectProblem(backend.ClaimOf(volumes[0].PersistentVolume), "", text)
	p.ID = id
	p.Since = f.At
	if f.Forced {
		p.Headline = lossHeadline(p.Namespace, f.From)
		return p
	}

	p.Headline = "volumes failed over from node " + f.From
	p.Cause = nodeDownID(f.From)
	p.failedOverFrom = f.From
	for _, v := range volumes {
		p.pods = append(p.pods, v.pods...)
	}
	return p
}

func lossHeadline(namespace, node string) string {
	return "project " + namespace + " lost its latest writes in a failover from node " + node
}

// describeFailover describes the failover of some volumes. settled is false while their Pods are not
// ready.
func describeFailover(volumes []*mirroredVolume) (text string, settled bool) {
	const maxListed = 3
	f := volumes[0].recorded.Mirror.Failover
	var claims, targets []string
	var pods []*corev1.Pod
	for _, v := range volumes {
		claims = append(claims, v.Spec.ClaimRef.Namespace+"/"+v.Spec.ClaimRef.Name)
		targets = append(targets, v.recorded.Mirror.Failover.To)
		pods = append(pods, v.pods...)
	}
	if more := len(claims) - maxListed; more > 0 {
		claims = append(claims[:maxListed-1], fmt.Sprintf("%s and %d more", claims[maxListed-1], more))
	}
	slices.Sort(targets)
	to := strings.Join(slices.Compact(targets), " and ")
	action := "failed over from " + f.From + " to " + to
	if to == f.From {
		action = "continued on " + to + " without the other copies"
	}
	text = fmt.Sprintf("persistentvolumeclaim %s %s; this happened at %s because %s; ",
		strings.Join(claims, ", "), action, formatTime(f.At), f.Cause)
	took, ready := recoveryTime(pods, f.At)
	closed, listening := notListening(pods)
	switch {
	case !ready && listening.Status == corev1.ConditionFalse:
		text += "pod " + closed.Name + " " + listening.Message + "; "
	case !ready:
		text += "the Pods are not ready; "
	case took > 0:
		text += "the Pods were ready within " + FormatDuration(took) + "; "
	}
	return text + describeLoss(f), ready
}

// recoveryTime returns how long after a failover its Pods were serving, rounded up to a second because
// conditions record no fractions. took is 0 if the Pods have been replaced or restarted since.
func recoveryTime(pods []*corev1.Pod, failover time.Time) (took time.Duration, ready bool) {
	for _, pod := range pods {
		if pod.DeletionTimestamp != nil || pod.CreationTimestamp.Sub(failover) > replacementDelay {
			continue
		}
		since, serving := servingSince(pod)
		if !serving {
			return 0, false
		}
		restarted := slices.ContainsFunc(pod.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool { return s.RestartCount > 0 })
		if !restarted {
			took = max(took, since.Add(time.Second).Sub(failover.Truncate(time.Second)))
		}
	}
	return took, true
}

func describeLoss(f *storage.MirrorFailover) string {
	switch {
	case !f.Forced:
		return storage.LossInFailover
	case f.From == f.To && f.LostAfter.IsZero():
		return "any writes that only another node had were lost"
	case f.LostAfter.IsZero():
		return "an unknown number of writes were lost"
	}
	return "the writes after " + formatTime(f.LostAfter) + " were lost"
}
