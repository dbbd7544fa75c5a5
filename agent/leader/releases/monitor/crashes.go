package monitor

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
)

const (
	minCrashes = 3
	// startTime is how long no crash counts after a container was replaced or lost its node. Many
	// programs exit until their database accepts connections.
	startTime = 2 * time.Minute
	quietTime = time.Hour // see release.Symptom
)

// A crashLog counts the crashes of each service.
type crashLog struct {
	exits     map[string]int32 // by Pod and container; nil before the first observation
	disturbed time.Time
	services  map[string]*crashRecord
}

type crashRecord struct {
	release.Symptom
	count int
	last  time.Time
}

func newCrashLog(r *release.Release, now time.Time) *crashLog {
	log := &crashLog{services: map[string]*crashRecord{}}
	if now.Sub(r.Ended) > startTime { // the leader is new, so a node may have restarted
		log.disturbed = now
	}

	for _, s := range r.Symptoms {
		if s.Kind == release.SymptomCrashes {
			log.services[s.Service] = &crashRecord{Symptom: s, count: minCrashes, last: now}
		}
	}
	return log
}

// observe counts the crashes since its last call, and forgets the services without Pods.
func (log *crashLog) observe(pods []*corev1.Pod, now time.Time) {
	before := log.exits
	log.exits = map[string]int32{}
	running := map[string]bool{}
	crashed := map[string]string{} // replicas that crash together count once

	for _, pod := range pods {
		running[plan.ServiceOf(pod)] = true
		for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
			key := string(pod.UID) + "/" + c.Name
			count, last := exitsOf(&c)
			log.exits[key] = count

			switch earlier, known := before[key]; {
			case before == nil:
			case !known:
				log.disturbed = now
			case last == nil, count <= earlier, last.Reason == "Completed":
			case plan.IsCrash(last):
				crashed[plan.ServiceOf(pod)] = "container " + c.Name + " exited " + core.DescribeExit(last)
			default:
				log.disturbed = now
			}
		}
	}

	maps.DeleteFunc(log.services, func(service string, _ *crashRecord) bool { return !running[service] })
	if now.Sub(log.disturbed).Abs() < startTime {
		return
	}
	for service, exit := range crashed {
		log.add(service, exit, now)
	}
}

// exitsOf returns how often a container has exited, and its last exit, which may be nil.
func exitsOf(c *corev1.ContainerStatus) (int32, *corev1.ContainerStateTerminated) {
	last := cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
	if last != nil && c.State.Running == nil {
		return c.RestartCount + 1, last
	}
	return c.RestartCount, last
}

func (log *crashLog) add(service, exit string, now time.Time) {
	if log.services[service] == nil {
		log.services[service] = &crashRecord{Symptom: release.Symptom{Kind: release.SymptomCrashes, Service: service, Since: now}}
	}

	r := log.services[service]
	r.count++
	r.last = now
	r.Quiet = false
	if r.count == minCrashes {
		r.Message = plan.Clip("service " + service + " has crashed repeatedly: " + exit)
	}
}

func (log *crashLog) symptoms(now time.Time) (symptoms []release.Symptom) {
	for _, service := range slices.Sorted(maps.Keys(log.services)) {
		r := log.services[service]
		if r.count < minCrashes {
			continue
		}

		s := r.Symptom
		s.Quiet = s.Quiet || now.Sub(r.last) >= quietTime
		symptoms = append(symptoms, s)
	}
	return symptoms
}
