package compose

import (
	"math"
	"strconv"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/cli/internal/apifields"
)

// resources returns the limits and requests of a container. As in Docker, setting a limit does not
// reserve any resources.
func (p *pod) resources(s types.ServiceConfig) corev1.ResourceRequirements {
	cpu := float64(s.CPUS)
	memory := s.MemLimit
	reserved := s.MemReservation
	if s.CPUCount > 0 {
		cpu = float64(s.CPUCount)
	}
	if s.CPUQuota > 0 {
		period := s.CPUPeriod
		if period == 0 {
			period = 100_000
		}
		cpu = float64(s.CPUQuota) / float64(period)
	}
	weight := p.cpuWeight(s)
	if s.Deploy != nil {
		if l := s.Deploy.Resources.Limits; l != nil {
			cpu, memory = max(cpu, float64(l.NanoCPUs)), max(memory, l.MemoryBytes)
		}
		if r := s.Deploy.Resources.Reservations; r != nil {
			reserved, weight = max(reserved, r.MemoryBytes), max(weight, float64(r.NanoCPUs))
		}
	}
	if cpu > 0 {
		weight = min(weight, cpu)
	}
	if s.MemSwapLimit != 0 && memory > 0 && s.MemSwapLimit != memory {
		p.c.warn(p.at(s, "memswap_limit"), "memswap_limit is ignored: a container with a memory limit gets no swap")
	}

	out := corev1.ResourceRequirements{Limits: resourceList(cpu, memory), Requests: resourceList(weight, reserved)}
	for name := range out.Limits {
		if _, requested := out.Requests[name]; !requested {
			out.Requests[name] = apifields.Quantity("0")
		}
	}
	return out
}

// resourceList returns the amounts that are positive. cpu is in cores.
func resourceList(cpu float64, memory types.UnitBytes) corev1.ResourceList {
	list := corev1.ResourceList{}
	if cpu > 0 {
		list[corev1.ResourceCPU] = apifields.Quantity(strconv.Itoa(int(math.Ceil(cpu*1000))) + "m")
	}
	if memory > 0 {
		list[corev1.ResourceMemory] = apifields.Quantity(formatBytes(memory))
	}
	return list
}

// cpuWeight returns the CPU request, in cores, that corresponds to cpu_shares. A node divides CPU
// time among containers in proportion to their requests. The requests are kept small so that they
// barely affect scheduling. Shares are relative, so if one service sets cpu_shares, the other
// long-running services get Docker's default of 1024.
func (p *pod) cpuWeight(s types.ServiceConfig) float64 {
	const defaultShares, sharesPerCore = 1024, 32_000
	if s.CPUShares > 0 {
		return float64(s.CPUShares) / sharesPerCore
	}
	for _, other := range p.c.project.Services {
		if other.CPUShares > 0 && !p.c.runsOnce(p.group[0]) {
			return float64(defaultShares) / sharesPerCore
		}
	}
	return 0
}

// formatBytes returns n as the text of a quantity, or "" if n is not positive.
func formatBytes(n types.UnitBytes) string {
	for _, unit := range []struct {
		size types.UnitBytes
		name string
	}{{1 << 30, "Gi"}, {1 << 20, "Mi"}, {1 << 10, "Ki"}} {
		if n >= unit.size && n%unit.size == 0 {
			return strconv.FormatInt(int64(n/unit.size), 10) + unit.name
		}
	}
	if n <= 0 {
		return ""
	}
	return strconv.FormatInt(int64(n), 10)
}

// checkDeploy warns about deploy keys that the Pod's workload cannot honor.
func (p *pod) checkDeploy(s types.ServiceConfig) {
	first := p.group[0]
	if s.GetScale() != first.GetScale() && setsReplicas(s) {
		at := p.at(s, "deploy", "replicas")
		if s.Scale != nil {
			at = p.at(s, "scale")
		}
		p.c.warn(at, "the number of replicas is ignored: %s shares its Pods with service %s", s.Name, first.Name)
	}
	if s.Deploy == nil || s.Deploy.UpdateConfig == nil {
		return
	}
	at := p.at(s, "deploy", "update_config")
	switch {
	case s.Name != first.Name:
		p.c.warn(at, "update_config is ignored: %s shares its Pods with service %s", s.Name, first.Name)
	case s.Deploy.Mode == "global":
		p.c.warn(at, "update_config is ignored: a global service is updated on one node at a time")
	case p.recreates() && (s.Deploy.UpdateConfig.Order == startFirst || s.GetScale() > 1):
		p.c.warn(at, "update_config is ignored: %s writes to a volume or uses host ports, so all its replicas "+
			"stop before the new ones start", s.Name)
	}
}

// updateStrategy returns the strategy for replacing the Pods of a service.
func (p *pod) updateStrategy(s types.ServiceConfig) appsv1.DeploymentStrategy {
	if p.recreates() {
		return appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
	}

	// As in Docker, a container stops before its replacement starts, unless the file sets the order.
	rolling := &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.FromInt32(0)), MaxUnavailable: new(parallelism(s))}
	if updateOrder(s) == startFirst {
		rolling.MaxSurge, rolling.MaxUnavailable = rolling.MaxUnavailable, rolling.MaxSurge
	}
	return appsv1.DeploymentStrategy{Type: appsv1.RollingUpdateDeploymentStrategyType, RollingUpdate: rolling}
}

// parallelism returns how many replicas of a service are replaced at a time.
func parallelism(s types.ServiceConfig) intstr.IntOrString {
	if s.Deploy == nil || s.Deploy.UpdateConfig == nil || s.Deploy.UpdateConfig.Parallelism == nil {
		return intstr.FromInt32(1)
	}
	if n := *s.Deploy.UpdateConfig.Parallelism; n > 0 {
		return intstr.FromInt32(int32(min(n, math.MaxInt32)))
	}
	return intstr.FromString("100%")
}

// failureActionAnnotation makes an update of a Deployment fail as soon as a new Pod is unhealthy.
const failureActionAnnotation = "compose.skein.dev/failure-action"

// annotateFailureAction records an explicit "failure_action: rollback" on the Deployment of s. The
// Pod template is not affected, so the setting restarts nothing.
func annotateFailureAction(deployment *appsv1.Deployment, s types.ServiceConfig) {
	if s.Deploy == nil || s.Deploy.UpdateConfig == nil {
		return
	}
	if action := s.Deploy.UpdateConfig.FailureAction; action == "rollback" {
		annotate(deployment, failureActionAnnotation, action)
	}
}
