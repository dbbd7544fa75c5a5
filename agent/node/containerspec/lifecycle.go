package containerspec

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
)

// role is the role of a container in its Pod.
type role int

const (
	RoleApp       role = iota
	RoleInit           // runs to completion before later containers start
	RoleSidecar        // starts before later containers and runs as long as the Pod
	RoleEphemeral      // is added to a running Pod, and runs once
)

// Member is one container of a Pod with its role.
type Member struct {
	*corev1.Container
	Role role
	once bool // the container is never restarted
}

// Members returns a Pod's containers in start order.
func Members(pod *corev1.Pod) []Member {
	out := make([]Member, 0, len(pod.Spec.InitContainers)+len(pod.Spec.Containers))
	for i := range pod.Spec.InitContainers {
		c := &pod.Spec.InitContainers[i]
		m := Member{Container: c, Role: RoleInit}
		if podspec.IsSidecar(c) {
			m.Role = RoleSidecar
		}
		m.once = restartPolicy(pod, m) == corev1.RestartPolicyNever
		out = append(out, m)
	}
	for i := range pod.Spec.Containers {
		out = append(out, Member{Container: &pod.Spec.Containers[i]})
	}
	return out
}

// restartPolicy returns a container's effective restart policy: the container's policy if it has
// one, and otherwise the Pod's. An init container is not restarted after it succeeds.
func restartPolicy(pod *corev1.Pod, m Member) corev1.RestartPolicy {
	switch {
	case m.Role == RoleSidecar:
		return corev1.RestartPolicyAlways
	case m.Role == RoleEphemeral:
		return corev1.RestartPolicyNever
	case m.RestartPolicy != nil:
		return corev1.RestartPolicy(*m.RestartPolicy)
	case m.Role == RoleInit && pod.Spec.RestartPolicy == corev1.RestartPolicyAlways:
		return corev1.RestartPolicyOnFailure
	}
	return pod.Spec.RestartPolicy
}

// Restarts reports whether a container is restarted after its attempt last has exited.
func Restarts(pod *corev1.Pod, m Member, last container.Status) bool {
	policy := restartPolicy(pod, m)
	if m.Role == RoleInit && last.Stale && last.ExitCode == 0 {
		return policy != corev1.RestartPolicyNever // its work may have been lost with the sandbox
	}
	if slices.ContainsFunc(m.RestartPolicyRules, func(r corev1.ContainerRestartRule) bool {
		return r.ExitCodes != nil && matchesExitCodes(r.ExitCodes, last)
	}) {
		return true
	}
	switch policy {
	case corev1.RestartPolicyNever:
		return false
	case corev1.RestartPolicyOnFailure:
		return !last.Succeeded()
	default:
		return true
	}
}

// matchesExitCodes reports whether an attempt's exit code matches a restart rule.
func matchesExitCodes(codes *corev1.ContainerRestartRuleOnExitCodes, last container.Status) bool {
	code := int32(last.ExitCode)
	if code < 0 {
		code = UnknownCode
	}
	return slices.Contains(codes.Values, code) == (codes.Operator == corev1.ContainerRestartRuleOnExitCodesOpIn)
}

// Due returns how many of members, counted from the first, may run now. The count ends with the
// first init container that has not succeeded or the first sidecar that is not up. started reports
// whether a sidecar is up.
func Due(members []Member, statuses []container.Status, started func(name string) bool) int {
	for _, m := range members {
		if attempts := Attempts(m.Name, statuses); m.Role == RoleApp && len(attempts) > 0 && !attempts[0].Stale {
			return len(members) // initialization is complete and does not repeat if a sidecar fails
		}
	}
	for i, m := range members {
		switch {
		case m.Role == RoleInit && !m.Succeeded(statuses), m.Role == RoleSidecar && !started(m.Name):
			return i + 1
		}
	}
	return len(members)
}

// Succeeded reports whether the container has exited successfully and does not need to run again.
func (m Member) Succeeded(statuses []container.Status) bool {
	return slices.ContainsFunc(statuses, func(s container.Status) bool {
		return s.ID.Name == m.Name && s.State == container.Exited && s.Succeeded() && (!s.Stale || m.once)
	})
}

// WaitsFor returns the names of the init containers and sidecars that block the app containers.
func WaitsFor(members []Member, statuses []container.Status, started func(name string) bool) (names []string) {
	n := Due(members, statuses, started)
	if members[n-1].Role == RoleApp {
		return nil
	}
	for _, m := range members[n-1:] {
		if m.Role == RoleInit && !m.Succeeded(statuses) || m.Role == RoleSidecar && !started(m.Name) {
			names = append(names, m.Name)
		}
	}
	return names
}

// AppsTerminated reports whether all of a Pod's app containers have exited and will not be
// restarted.
func AppsTerminated(pod *corev1.Pod, statuses []container.Status) bool {
	for i := range pod.Spec.Containers {
		if !(Member{Container: &pod.Spec.Containers[i]}).terminated(pod, statuses) {
			return false
		}
	}
	return true
}

// terminated reports whether the container has exited and will not be restarted.
func (m Member) terminated(pod *corev1.Pod, statuses []container.Status) bool {
	attempts := Attempts(m.Name, statuses)
	return len(attempts) > 0 && attempts[0].State == container.Exited && !Restarts(pod, m, attempts[0])
}

// InitFailed reports whether an init container has failed and will not be restarted.
func InitFailed(pod *corev1.Pod, statuses []container.Status) bool {
	return slices.ContainsFunc(Members(pod), func(m Member) bool {
		return m.Role == RoleInit && m.terminated(pod, statuses) && !m.Succeeded(statuses)
	})
}

// StopOrder groups containers in the order in which they are stopped. Containers in one group stop
// concurrently. Sidecars stop next, one at a time, in reverse start order. Ephemeral containers stop
// last.
func StopOrder(pod *corev1.Pod, list []container.Status) [][]container.Status {
	var rest, ephemeral []container.Status
	sidecars := map[string][]container.Status{}
	var names []string
	if pod != nil {
		for _, m := range Members(pod) {
			if m.Role == RoleSidecar {
				names = append(names, m.Name)
			}
		}
	}
	for _, s := range list {
		if slices.Contains(names, s.ID.Name) {
			sidecars[s.ID.Name] = append(sidecars[s.ID.Name], s)
		} else if IsEphemeral(s) {
			ephemeral = append(ephemeral, s)
		} else {
			rest = append(rest, s)
		}
	}
	out := [][]container.Status{rest}
	for _, name := range slices.Backward(names) {
		out = append(out, sidecars[name])
	}
	if len(ephemeral) > 0 {
		out = append(out, ephemeral)
	}
	return out
}

// Attempts returns the attempts of the named container, newest first.
func Attempts(name string, statuses []container.Status) []container.Status {
	var out []container.Status
	for _, s := range statuses {
		if s.ID.Name == name {
			out = append(out, s)
		}
	}
	slices.SortFunc(out, func(a, b container.Status) int { return cmp.Compare(b.ID.Attempt, a.ID.Attempt) })
	return out
}

// ContainerNamed returns the named container of pod, or nil. pod may be nil.
func ContainerNamed(pod *corev1.Pod, name string) *corev1.Container {
	if pod == nil {
		return nil
	}
	for _, m := range AllMembers(pod) {
		if m.Name == name {
			return m.Container
		}
	}
	return nil
}

// QOSClass returns the quality of service class of a Pod.
func QOSClass(pod *corev1.Pod) corev1.PodQOSClass { return podspec.QOSClass(&pod.Spec) }

// UnknownCode is the exit code that is reported when the real one is unknown.
const UnknownCode = 255
