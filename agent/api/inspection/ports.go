package inspection

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/proxylabel"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// In a new network namespace, the kernel chooses ports from this range.
const (
	firstEphemeralPort = 32768
	lastEphemeralPort  = 60999
)

// Ports returns the ports on which all running Pods of each service listen. It omits Pods on the host's
// network, whose listeners include those of other programs.
func (s *Server) Ports(ctx context.Context, namespace string) (release.OpenPorts, error) {
	pods, err := s.runningPods(namespace)
	if err != nil {
		return release.OpenPorts{}, err
	}
	return s.commonPorts(ctx, pods)
}

func (s *Server) commonPorts(ctx context.Context, pods []*corev1.Pod) (release.OpenPorts, error) {
	pods = slices.DeleteFunc(pods, func(pod *corev1.Pod) bool { return pod.Spec.HostNetwork })
	open, err := s.openPorts(ctx, pods)
	if err != nil {
		return release.OpenPorts{}, err
	}

	common := release.OpenPorts{TCP: map[string][]int32{}, UDP: map[string][]int32{}, UDPUnknown: map[string]bool{}}
	for _, pod := range pods {
		service := serviceOf(pod)
		list, hasSandbox := open[string(pod.UID)]
		intersect(common.TCP, service, slices.DeleteFunc(list.GetPorts(), func(port int32) bool { return mayBeRandom(pod, port) }))
		intersect(common.UDP, service, list.GetUdpPorts())
		if hasSandbox && !list.GetReportsUdp() {
			common.UDPUnknown[service] = true
		}
	}

	isEmpty := func(_ string, ports []int32) bool { return len(ports) == 0 }
	maps.DeleteFunc(common.TCP, isEmpty)
	maps.DeleteFunc(common.UDP, isEmpty)
	return common, nil
}

// intersect limits the common ports of a service to those of one more Pod.
func intersect(common map[string][]int32, service string, ports []int32) {
	if others, found := common[service]; found {
		ports = slices.DeleteFunc(ports, func(port int32) bool { return !slices.Contains(others, port) })
	}
	common[service] = ports
}

// openPorts returns the ports of Pods by UID, with one call to each node.
func (s *Server) openPorts(ctx context.Context, pods []*corev1.Pod) (map[string]*skeinv1.PortList, error) {
	byNode := map[string][]string{}
	for _, pod := range pods {
		byNode[pod.Spec.NodeName] = append(byNode[pod.Spec.NodeName], string(pod.UID))
	}

	var mu sync.Mutex
	open := map[string]*skeinv1.PortList{}
	group, ctx := errgroup.WithContext(ctx)
	for node, uids := range byNode {
		group.Go(func() error {
			response, err := s.node(node).OpenPorts(ctx, &skeinv1.OpenPortsRequest{PodUids: uids})
			if err != nil {
				return s.nodeError(node, err)
			}

			mu.Lock()
			defer mu.Unlock()
			maps.Copy(open, response.GetPods())
			return nil
		})
	}
	return open, group.Wait()
}

// mayBeRandom reports whether a port is in the kernel's range, and the Pod does not declare it.
func mayBeRandom(pod *corev1.Pod, port int32) bool {
	first, last := ephemeralRange(pod)
	if port < first || port > last {
		return false
	}
	if proxylabel.Parse(pod.Labels, pod.Annotations).HasPort(port) {
		return false
	}

	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.ContainerPort == port }) {
			return false
		}
	}
	return !slices.ContainsFunc(networking.PodPorts(pod.Annotations), func(p networking.PodPort) bool { return p.Number == port })
}

func ephemeralRange(pod *corev1.Pod) (first, last int32) {
	for _, sysctl := range cmp.Or(pod.Spec.SecurityContext, &corev1.PodSecurityContext{}).Sysctls {
		if sysctl.Name != "net.ipv4.ip_local_port_range" {
			continue
		}
		if _, err := fmt.Sscan(sysctl.Value, &first, &last); err == nil {
			return first, last
		}
	}
	return firstEphemeralPort, lastEphemeralPort
}
