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

	cpuUsed          = containerFamilies.counter("container_cpu_usage_seconds_total", "Processor time that the container has used.", "namespace", "pod", "container", "image", "cpu")
	cpuPeriods       = containerFamilies.counter("container_cpu_cfs_periods_total", "Periods in which the container ran under its CPU limit.", "namespace", "pod", "container", "image")
	cpuThrottled     = containerFamilies.counter("container_cpu_cfs_throttled_periods_total", "Periods in which its CPU limit held the container back.", "namespace", "pod", "container", "image")
	cpuThrottledTime = containerFamilies.counter("container_cpu_cfs_throttled_seconds_total", "How long its CPU limit held the container back, over all its threads.", "namespace", "pod", "container", "image")
	cpuQuota         = containerFamilies.gauge("container_spec_cpu_quota", "CPU limit of the container, in microseconds of each period.", "namespace", "pod", "container", "image")
	cpuPeriod        = containerFamilies.gauge("container_spec_cpu_period", "Period of its CPU limit, in microseconds.", "namespace", "pod", "container", "image")

	memoryWorkingSet  = containerFamilies.gauge("container_memory_working_set_bytes", "Memory of the container but for pages of files that were not used lately. This is what \"skein top\" shows.", "namespace", "pod", "container", "image")
	memoryCharged     = containerFamilies.gauge("container_memory_usage_bytes", "All memory that the kernel charges the container with.", "namespace", "pod", "container", "image")
	memoryAnonymous   = containerFamilies.gauge("container_memory_rss", "Memory of the container that belongs to no file.", "namespace", "pod", "container", "image")
	memoryCache       = containerFamilies.gauge("container_memory_cache", "Pages of files that the container has in memory.", "namespace", "pod", "container", "image")
	memoryUnreclaimed = containerFamilies.gauge("skein_container_memory_unreclaimable_bytes", "Memory of the container that the kernel cannot take back.", "namespace", "pod", "container", "image")
	memoryLimit       = containerFamilies.gauge("container_spec_memory_limit_bytes", "Memory limit of the container.", "namespace", "pod", "container", "image")
	processes         = containerFamilies.gauge("container_processes", "Processes in the container.", "namespace", "pod", "container", "image")
	threads           = containerFamilies.gauge("container_threads", "Threads of all processes in the container.", "namespace", "pod", "container", "image")

	networkReceived        = containerFamilies.counter("container_network_receive_bytes_total", "Bytes that the Pod received.", "namespace", "pod", "interface")
	networkReceivedPackets = containerFamilies.counter("container_network_receive_packets_total", "Packets that the Pod received.", "namespace", "pod", "interface")
	networkReceivedDropped = containerFamilies.counter("container_network_receive_packets_dropped_total", "Packets to the Pod that were dropped.", "namespace", "pod", "interface")
	networkReceivedErrors  = containerFamilies.counter("container_network_receive_errors_total", "Errors on the way to the Pod.", "namespace", "pod", "interface")
	networkSent            = containerFamilies.counter("container_network_transmit_bytes_total", "Bytes that the Pod sent.", "namespace", "pod", "interface")
	networkSentPackets     = containerFamilies.counter("container_network_transmit_packets_total", "Packets that the Pod sent.", "namespace", "pod", "interface")
	networkSentDropped     = containerFamilies.counter("container_network_transmit_packets_dropped_total", "Packets of the Pod that were dropped.", "namespace", "pod", "interface")
	networkSentErrors      = containerFamilies.counter("container_network_transmit_errors_total", "Errors on the way from the Pod.", "namespace", "pod", "interface")
)

// containers tells what the Pods of this node use.
type containers struct {
	pods    []*podSpec
	samples []*skeinv1.ContainerSample
	err     error // why they are not known
}

func (c *containers) collect(to *sink) {
	byUID := make(map[string]*podSpec, len(c.pods))
	for _, p := range c.pods {
		byUID[p.uid] = p
	}
	if c.err != nil {
		to.fail(fmt.Errorf("sample containers: %w", c.err))
	}
	for _, s := range latest(c.samples) {
		if p := byUID[s.GetPodUid()]; p != nil {
			to.usage(p, s)
		}
	}
}

// podLinks tells what the Pods of this node have sent and received.
type podLinks struct {
	pods  []*podSpec
	links procfs.NetDev
	link  func(uid string) string
}

func (c *podLinks) collect(to *sink) {
	for _, p := range c.pods {
		if l, there := c.links[c.link(p.uid)]; there {
			to.network(p, l)
		}
	}
}

// latest leaves out what is still there of an earlier attempt.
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

// cfsPeriod is that of every CPU limit, in microseconds.
const cfsPeriod = 100_000

func (s *sink) usage(p *podSpec, u *skeinv1.ContainerSample) {
	spec := p.containers[u.GetContainer()]
	labels := []string{p.namespace, p.name, u.GetContainer(), spec.image}
	seconds := func(ns int64) float64 { return time.Duration(ns).Seconds() }
	s.tell(cpuUsed, seconds(u.GetCpuNs()), append(labels, "total")...)
	if spec.cpuMilli > 0 {
		s.tell(cpuPeriods, float64(u.GetPeriods()), labels...)
		s.tell(cpuThrottled, float64(u.GetThrottled()), labels...)
		s.tell(cpuThrottledTime, seconds(u.GetThrottledNs()), labels...)
		s.tell(cpuQuota, float64(spec.cpuMilli*cfsPeriod/1000), labels...)
		s.tell(cpuPeriod, cfsPeriod, labels...)
	}
	if spec.memory > 0 {
		s.tell(memoryLimit, float64(spec.memory), labels...)
	}
	s.tell(memoryWorkingSet, float64(u.GetWorkingSetBytes()), labels...)
	s.tell(memoryCharged, float64(u.GetChargedBytes()), labels...)
	s.tell(memoryAnonymous, float64(u.GetAnonymousBytes()), labels...)
	s.tell(memoryCache, float64(u.GetFileBytes()), labels...)
	s.tell(memoryUnreclaimed, float64(u.GetUnreclaimedBytes()), labels...)
	s.tell(processes, float64(u.GetProcesses()), labels...)
	s.tell(threads, float64(u.GetPids()), labels...)
}

// network tells of the machine's end of a Pod's link, which receives what the Pod sends.
func (s *sink) network(p *podSpec, l procfs.NetDevLine) {
	labels := []string{p.namespace, p.name, "eth0"}
	s.tell(networkReceived, float64(l.TxBytes), labels...)
	s.tell(networkReceivedPackets, float64(l.TxPackets), labels...)
	s.tell(networkReceivedDropped, float64(l.TxDropped), labels...)
	s.tell(networkReceivedErrors, float64(l.TxErrors), labels...)
	s.tell(networkSent, float64(l.RxBytes), labels...)
	s.tell(networkSentPackets, float64(l.RxPackets), labels...)
	s.tell(networkSentDropped, float64(l.RxDropped), labels...)
	s.tell(networkSentErrors, float64(l.RxErrors), labels...)
}

// A podSpec is what is told of a Pod beside its usage.
type podSpec struct {
	namespace, name, uid string
	containers           map[string]containerSpec
}

type containerSpec struct {
	image    string
	cpuMilli int64 // its limit; 0: none
	memory   int64 // its limit, in bytes; 0: none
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
