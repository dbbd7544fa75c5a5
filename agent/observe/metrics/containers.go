package metrics

import (
	"fmt"
	"time"

	"github.com/prometheus/procfs"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var (
	containerFamilies families

	cpuUsed          = containerFamilies.counter("container_cpu_usage_seconds_total", "CPU time used by the container.", "namespace", "pod", "container", "image", "cpu")
	cpuPeriods       = containerFamilies.counter("container_cpu_cfs_periods_total", "Enforcement periods in which the container ran with a CPU limit.", "namespace", "pod", "container", "image")
	cpuThrottled     = containerFamilies.counter("container_cpu_cfs_throttled_periods_total", "Enforcement periods in which the container was throttled.", "namespace", "pod", "container", "image")
	cpuThrottledTime = containerFamilies.counter("container_cpu_cfs_throttled_seconds_total", "Time the container was throttled, summed over its threads.", "namespace", "pod", "container", "image")
	cpuQuota         = containerFamilies.gauge("container_spec_cpu_quota", "CPU limit of the container, in microseconds per period.", "namespace", "pod", "container", "image")
	cpuPeriod        = containerFamilies.gauge("container_spec_cpu_period", "Enforcement period of the CPU limit, in microseconds.", "namespace", "pod", "container", "image")

	memoryWorkingSet  = containerFamilies.gauge("container_memory_working_set_bytes", `Memory used by the container, excluding inactive file pages. "skein top" shows this value.`, "namespace", "pod", "container", "image")
	memoryCharged     = containerFamilies.gauge("container_memory_usage_bytes", "Total memory charged to the container.", "namespace", "pod", "container", "image")
	memoryAnonymous   = containerFamilies.gauge("container_memory_rss", "Anonymous memory used by the container.", "namespace", "pod", "container", "image")
	memoryCache       = containerFamilies.gauge("container_memory_cache", "Page cache used by the container.", "namespace", "pod", "container", "image")
	memoryUnreclaimed = containerFamilies.gauge("skein_container_memory_unreclaimable_bytes", "Container memory that the kernel cannot reclaim.", "namespace", "pod", "container", "image")
	memoryLimit       = containerFamilies.gauge("container_spec_memory_limit_bytes", "Memory limit of the container.", "namespace", "pod", "container", "image")
	processes         = containerFamilies.gauge("container_processes", "Processes in the container.", "namespace", "pod", "container", "image")
	threads           = containerFamilies.gauge("container_threads", "Threads of all processes in the container.", "namespace", "pod", "container", "image")

	networkReceived        = containerFamilies.counter("container_network_receive_bytes_total", "Bytes received by the Pod.", "namespace", "pod", "interface")
	networkReceivedPackets = containerFamilies.counter("container_network_receive_packets_total", "Packets received by the Pod.", "namespace", "pod", "interface")
	networkReceivedDropped = containerFamilies.counter("container_network_receive_packets_dropped_total", "Inbound packets dropped for the Pod.", "namespace", "pod", "interface")
	networkReceivedErrors  = containerFamilies.counter("container_network_receive_errors_total", "Receive errors for the Pod.", "namespace", "pod", "interface")
	networkSent            = containerFamilies.counter("container_network_transmit_bytes_total", "Bytes sent by the Pod.", "namespace", "pod", "interface")
	networkSentPackets     = containerFamilies.counter("container_network_transmit_packets_total", "Packets sent by the Pod.", "namespace", "pod", "interface")
	networkSentDropped     = containerFamilies.counter("container_network_transmit_packets_dropped_total", "Outbound packets dropped for the Pod.", "namespace", "pod", "interface")
	networkSentErrors      = containerFamilies.counter("container_network_transmit_errors_total", "Transmit errors for the Pod.", "namespace", "pod", "interface")
)

// containers reports the resource usage of this node's containers.
type containers struct {
	pods    []*podSpec
	samples []*skeinv1.ContainerSample
	err     error // sampling error
}

func (c *containers) collect(out *sink) {
	byUID := make(map[string]*podSpec, len(c.pods))
	for _, p := range c.pods {
		byUID[p.uid] = p
	}
	if c.err != nil {
		out.fail(fmt.Errorf("sample containers: %w", c.err))
	}
	for _, s := range latest(c.samples) {
		if p := byUID[s.GetPodUid()]; p != nil {
			out.usage(p, s)
		}
	}
}

// podLinks reports the network traffic of this node's Pods.
type podLinks struct {
	pods  []*podSpec
	links procfs.NetDev
	link  func(uid string) string
}

func (c *podLinks) collect(out *sink) {
	for _, p := range c.pods {
		if l, ok := c.links[c.link(p.uid)]; ok {
			out.network(p, l)
		}
	}
}

// latest returns the sample from each container's latest attempt.
func latest(samples []*skeinv1.ContainerSample) map[[2]string]*skeinv1.ContainerSample {
	out := make(map[[2]string]*skeinv1.ContainerSample, len(samples))
	for _, s := range samples {
		key := [2]string{s.GetPodUid(), s.GetContainer()}
		if last := out[key]; last == nil || last.GetAttempt() < s.GetAttempt() {
			out[key] = s
		}
	}
	return out
}

// cfsPeriod is the period of every CPU limit, in microseconds.
const cfsPeriod = 100_000

func (s *sink) usage(p *podSpec, u *skeinv1.ContainerSample) {
	spec := p.containers[u.GetContainer()]
	labels := []string{p.namespace, p.name, u.GetContainer(), spec.image}
	seconds := func(ns int64) float64 { return time.Duration(ns).Seconds() }
	s.emit(cpuUsed, seconds(u.GetCpuNs()), append(labels, "total")...)
	if spec.cpuMilli > 0 {
		s.emit(cpuPeriods, float64(u.GetPeriods()), labels...)
		s.emit(cpuThrottled, float64(u.GetThrottled()), labels...)
		s.emit(cpuThrottledTime, seconds(u.GetThrottledNs()), labels...)
		s.emit(cpuQuota, float64(spec.cpuMilli*cfsPeriod/1000), labels...)
		s.emit(cpuPeriod, cfsPeriod, labels...)
	}
	if spec.memory > 0 {
		s.emit(memoryLimit, float64(spec.memory), labels...)
	}
	s.emit(memoryWorkingSet, float64(u.GetWorkingSetBytes()), labels...)
	s.emit(memoryCharged, float64(u.GetChargedBytes()), labels...)
	s.emit(memoryAnonymous, float64(u.GetAnonymousBytes()), labels...)
	s.emit(memoryCache, float64(u.GetFileBytes()), labels...)
	s.emit(memoryUnreclaimed, float64(u.GetUnreclaimedBytes()), labels...)
	s.emit(processes, float64(u.GetProcesses()), labels...)
	s.emit(threads, float64(u.GetPids()), labels...)
}

// network emits a Pod's traffic. l describes the host end of the link, so receive and transmit are
// swapped.
func (s *sink) network(p *podSpec, l procfs.NetDevLine) {
	labels := []string{p.namespace, p.name, "eth0"}
	s.emit(networkReceived, float64(l.TxBytes), labels...)
	s.emit(networkReceivedPackets, float64(l.TxPackets), labels...)
	s.emit(networkReceivedDropped, float64(l.TxDropped), labels...)
	s.emit(networkReceivedErrors, float64(l.TxErrors), labels...)
	s.emit(networkSent, float64(l.RxBytes), labels...)
	s.emit(networkSentPackets, float64(l.RxPackets), labels...)
	s.emit(networkSentDropped, float64(l.RxDropped), labels...)
	s.emit(networkSentErrors, float64(l.RxErrors), labels...)
}

// A podSpec holds the Pod fields that are reported along with its usage.
type podSpec struct {
	namespace, name, uid string
	containers           map[string]containerSpec
}

type containerSpec struct {
	image    string
	cpuMilli int64 // limit; 0 if none
	memory   int64 // limit in bytes; 0 if none
}

func podSpecs(objects []object.Object) []*podSpec {
	out := make([]*podSpec, 0, len(objects))
	for _, obj := range objects {
		if pod, ok := obj.(*corev1.Pod); ok {
			out = append(out, newPodSpec(pod))
		}
	}
	return out
}

func newPodSpec(p *corev1.Pod) *podSpec {
	out := &podSpec{namespace: p.Namespace, name: p.Name, uid: string(p.UID), containers: map[string]containerSpec{}}
	for _, list := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for _, c := range list {
			out.containers[c.Name] = containerSpec{image: c.Image, cpuMilli: c.Resources.Limits.Cpu().MilliValue(), memory: c.Resources.Limits.Memory().Value()}
		}
	}
	return out
}
