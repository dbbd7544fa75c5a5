package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// throttledPermille is the fraction of throttled CPU periods, in thousandths, at which a
	// container is reported.
	throttledPermille = 250
	// usageTimeout allows a node to take two samples, a second apart.
	usageTimeout = 3 * time.Second
)

// explainThrottling reports the container in a Pod or workload that is throttled most by its CPU
// limit. It queries only the nodes that run Pods with a CPU limit.
func (f *facts) explainThrottling(e *kind.Explanation, obj object.Object) {
	if _, ok := object.PodTemplateOf(obj); !ok {
		return
	}
	var pods []*corev1.Pod
	if pod, ok := obj.(*corev1.Pod); ok {
		pods = append(pods, pod)
	} else {
		pods = f.Pods(obj)
	}
	byUID := map[string]*corev1.Pod{}
	nodes := map[string]bool{}
	for _, p := range pods {
		if core.Started(p) && !core.PodFinished(p) && len(cpuLimits(p)) > 0 {
			byUID[string(p.UID)] = p
			nodes[p.Spec.NodeName] = true
		}
	}
	throttled := slices.DeleteFunc(f.usageOn(nodes), func(u *skeinv1.ContainerUsage) bool {
		p := byUID[u.GetPodUid()]
		// The kernel does not count idle periods, so one short burst can result in a high fraction
		// of throttled periods. Ignore containers that use little of their limit.
		return p == nil || u.GetThrottledPermille() < throttledPermille || u.GetCpuMilli() < cpuLimits(p)[u.GetContainer()]/4
	})
	if len(throttled) == 0 {
		return
	}
	worst := slices.MaxFunc(throttled, func(a, b *skeinv1.ContainerUsage) int {
		return cmp.Or(cmp.Compare(a.GetThrottledPermille(), b.GetThrottledPermille()), cmp.Compare(a.GetPodUid(), b.GetPodUid()))
	})
	pod := byUID[worst.GetPodUid()]
	lines := []string{
		fmt.Sprintf("It was throttled in %d%% of recent CPU periods and used %dm of CPU.", worst.GetThrottledPermille()/10, worst.GetCpuMilli()),
		"Raise or remove the container's resources.limits.cpu.",
	}
	if len(throttled) > 1 {
		lines = append(lines, fmt.Sprintf("%d containers are throttled; run \"skein top pods -o wide\" to list them.", len(throttled)))
	}
	addProblems(e, kind.Finding{About: "throttled", At: e.Now, Lines: lines, Title: fmt.Sprintf(
		"Container %s of pod/%s may be slow: it is throttled by its CPU limit of %dm",
		worst.GetContainer(), pod.Name, cpuLimits(pod)[worst.GetContainer()])})
}

// cpuLimits returns a Pod's CPU limits in millicores, by container name.
func cpuLimits(p *corev1.Pod) map[string]int64 {
	out := map[string]int64{}
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		if limit := c.Resources.Limits.Cpu().MilliValue(); limit > 0 {
			out[c.Name] = limit
		}
	}
	return out
}

// usageOn samples the containers on the given nodes in parallel. It skips nodes that do not
// respond, because other parts of the explanation report them.
func (f *facts) usageOn(nodes map[string]bool) (all []*skeinv1.ContainerUsage) {
	ctx, cancel := context.WithTimeout(f.ctx, usageTimeout)
	defer cancel()
	var (
		mu    sync.Mutex
		calls sync.WaitGroup
	)
	for node := range nodes {
		calls.Go(func() {
			if usage, err := f.containers.UsageOf(ctx, node); err == nil {
				mu.Lock()
				defer mu.Unlock()
				all = append(all, usage...)
			}
		})
	}
	calls.Wait()
	return all
}
