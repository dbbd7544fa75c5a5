package printer

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
)

func (d *description) pod(p *corev1.Pod) error {
	d.put("Status", core.PodStatus(p))
	if problem := core.ProblemOf(p); !core.PodReady(p) && problem.Severity != core.NoProblem && problem.Reason != core.ReasonStarting && problem.Reason != core.ReasonStopping {
		d.put("Reason", core.WhyNotReady(p))
	}
	d.put("Node", kind.OrNone(strings.TrimSuffix(p.Spec.NodeName+"/"+p.Status.HostIP, "/")))
	d.placement(p)
	d.put("IP", kind.OrNone(p.Status.PodIP))
	if p.Status.StartTime != nil {
		d.put("Started", d.since(*p.Status.StartTime))
	}
	if owner := metav1.GetControllerOfNoCopy(p); owner != nil {
		ownerKind := owner.Kind
		if ownerKind == object.KindRevision {
			ownerKind = "revision"
		}
		d.put("Controlled by", ownerKind+"/"+owner.Name)
	}
	d.describedPod = p
	d.podSpec(&p.Spec, core.AllStatuses(p))
	var list []condition
	for _, c := range p.Status.Conditions {
		list = append(list, condition{string(c.Type), string(c.Status), c.Reason, c.Message, c.LastTransitionTime})
	}
	d.conditions(list)
	return nil
}

// podSpec prints the spec of a Pod or template. statuses is empty for a template.
func (d *description) podSpec(s *corev1.PodSpec, statuses []corev1.ContainerStatus) {
	d.put("Restart policy", string(s.RestartPolicy))
	if s.TerminationGracePeriodSeconds != nil {
		d.put("Grace period", fmt.Sprintf("%ds", *s.TerminationGracePeriodSeconds))
	}
	if s.HostNetwork {
		d.put("Network", "host")
	}
	if podspec.UsesUserNamespace(s) {
		d.put("Users", "own user namespace")
	}
	if len(s.NodeSelector) > 0 {
		d.putList("Node selector", pairs(s.NodeSelector, "="))
	}
	d.putList("Tolerations", tolerations(s.Tolerations))
	if len(s.InitContainers) > 0 {
		d.containers(initTitle, s.InitContainers, statuses)
	}
	d.containers("Containers", s.Containers, statuses)
	if len(s.EphemeralContainers) > 0 {
		d.containers("Ephemeral containers", podspec.EphemeralContainers(s), statuses)
	}
	d.volumes(s.Volumes)
}

// tolerations formats tolerations like kubectl: "team=data:NoExecute for 300s", "gpu:NoSchedule
// op=Exists".
func tolerations(list []corev1.Toleration) []string {
	out := make([]string, len(list))
	for i := range list {
		t := &list[i]
		text := t.Key
		if t.Value != "" {
			text += "=" + t.Value
		}
		if t.Effect != "" {
			text += ":" + string(t.Effect)
		}
		if t.Operator != "" && t.Operator != corev1.TolerationOpEqual {
			text += " op=" + string(t.Operator)
		}
		if t.TolerationSeconds != nil {
			text += fmt.Sprintf(" for %ds", *t.TolerationSeconds)
		}
		out[i] = strings.TrimSpace(text)
	}
	slices.Sort(out)
	return out
}

const initTitle = "Init containers"

func (d *description) containers(title string, list []corev1.Container, statuses []corev1.ContainerStatus) {
	d.title(title)
	for i := range list {
		c := &list[i]
		var status *corev1.ContainerStatus
		if at := slices.IndexFunc(statuses, func(s corev1.ContainerStatus) bool { return s.Name == c.Name }); at >= 0 {
			status = &statuses[at]
		}
		d.title(c.Name)
		d.container(c, status, title == initTitle && podspec.IsSidecar(c))
		d.end()
	}
	d.end()
}

func (d *description) container(c *corev1.Container, status *corev1.ContainerStatus, sidecar bool) {
	d.put("Image", c.Image+" ("+string(c.ImagePullPolicy)+")")
	if status != nil {
		d.put("Image ID", kind.OrNone(status.ImageID))
		d.put("Container ID", kind.OrNone(status.ContainerID))
		d.state("State", &status.State)
		if last := &status.LastTerminationState; last.Terminated != nil {
			d.state("Last state", last)
		}
		d.put("Ready", yesNo(status.Ready))
		d.put("Restarts", kind.Itoa(status.RestartCount))
	}
	d.exitBehavior(c, sidecar)
	if l := c.Lifecycle; l != nil {
		for _, h := range []struct {
			name string
			h    *corev1.LifecycleHandler
		}{{"Post-start hook", l.PostStart}, {"Pre-stop hook", l.PreStop}} {
			if h.h != nil {
				d.put(h.name, hookText(h.h))
			}
		}
		if l.StopSignal != nil {
			d.put("Stop signal", string(*l.StopSignal))
		}
	}
	if len(c.Command) > 0 {
		d.put("Command", quoted(c.Command))
	}
	if len(c.Args) > 0 {
		d.put("Arguments", quoted(c.Args))
	}
	var ports []string
	for _, p := range c.Ports {
		text := fmt.Sprintf("%d/%s", p.ContainerPort, p.Protocol)
		if p.Name != "" {
			text += " (" + p.Name + ")"
		}
		if p.HostPort > 0 {
			text += " on host port " + strings.TrimPrefix(p.HostIP+":", ":") + kind.Itoa(p.HostPort)
		}
		ports = append(ports, text)
	}
	if len(ports) > 0 {
		d.put("Ports", strings.Join(ports, ", "))
	}
	by := func(list string) func(corev1.ResourceName) string {
		return func(name corev1.ResourceName) string {
			if d.describedPod == nil {
				return ""
			}
			return quota.LimitedBy(d.describedPod, c.Name, list+"."+string(name))
		}
	}
	d.put("Requests", amountsBy(c.Resources.Requests, by("requests")))
	d.put("Limits", amountsBy(c.Resources.Limits, by("limits")))
	for _, p := range []struct {
		name  string
		probe *corev1.Probe
	}{{"Startup probe", c.StartupProbe}, {"Readiness probe", c.ReadinessProbe}, {"Liveness probe", c.LivenessProbe}} {
		if p.probe != nil {
			d.put(p.name, probeText(p.probe))
		}
	}
	var env []string
	for _, e := range c.Env {
		value := kind.ClipTo(e.Value, 200)
		if e.ValueFrom != nil {
			value = valueText(e.ValueFrom)
		}
		env = append(env, e.Name+"="+value)
	}
	if len(env) > 0 {
		d.putList("Environment", env)
	}
	d.mounts(c)
}

// exitBehavior prints how a container's exit is handled, if it differs from the default.
func (d *description) exitBehavior(c *corev1.Container, sidecar bool) {
	switch {
	case sidecar:
		d.put("Runs", "as a sidecar, for the lifetime of the Pod")
	case c.RestartPolicy != nil:
		text := string(*c.RestartPolicy)
		for _, r := range c.RestartPolicyRules {
			if r.ExitCodes != nil {
				text += fmt.Sprintf("; %s if its exit code is %s %v", r.Action, map[bool]string{true: "in", false: "not in"}[r.ExitCodes.Operator == corev1.ContainerRestartRuleOnExitCodesOpIn], r.ExitCodes.Values)
			}
		}
		d.put("Restart policy", text)
	}
	var parts []string
	if at := c.TerminationMessagePath; at != "" && at != corev1.TerminationMessagePathDefault {
		parts = append(parts, "read from "+at)
	}
	if c.TerminationMessagePolicy == corev1.TerminationMessageFallbackToLogsOnError {
		parts = append(parts, "falls back to the end of the log on error")
	}
	if len(parts) > 0 {
		d.put("Termination message", strings.Join(parts, ", "))
	}
}

func hookText(h *corev1.LifecycleHandler) string {
	switch {
	case h.Exec != nil:
		return "exec " + quoted(h.Exec.Command)
	case h.HTTPGet != nil:
		text := "GET " + h.HTTPGet.Path + " on port " + h.HTTPGet.Port.String()
		if h.HTTPGet.Host != "" {
			text += " of host " + h.HTTPGet.Host
		}
		return text
	case h.Sleep != nil:
		return fmt.Sprintf("sleep %ds", h.Sleep.Seconds)
	}
	return kind.None
}

// state prints a container's current or previous state, with its start time and exit status.
func (d *description) state(name string, s *corev1.ContainerState) {
	switch {
	case s.Running != nil:
		d.put(name, "running since "+d.since(s.Running.StartedAt))
	case s.Waiting != nil:
		text := "waiting: " + kind.OrNone(s.Waiting.Reason)
		if s.Waiting.Message != "" {
			text += ": " + kind.OneLine(s.Waiting.Message)
		}
		d.put(name, text)
	case s.Terminated != nil:
		t := s.Terminated
		text := "exited"
		if !t.FinishedAt.IsZero() {
			text += " " + d.since(t.FinishedAt)
		}
		text += fmt.Sprintf(": %s, exit code %d", kind.OrNone(t.Reason), t.ExitCode)
		if t.Signal != 0 {
			text += fmt.Sprintf(", signal %d", t.Signal)
		}
		if !t.StartedAt.IsZero() && !t.FinishedAt.IsZero() {
			text += fmt.Sprintf(", after %s", t.FinishedAt.Sub(t.StartedAt.Time))
		}
		if t.Message == "" {
			d.put(name, text)
			return
		}
		if parts := strings.Split(strings.TrimSpace(t.Message), "\n"); len(parts) == 1 {
			d.put(name, text+": "+kind.OneLine(t.Message))
		} else {
			d.putList(name, append([]string{text + ", with message:"}, indented(parts)...))
		}
	default:
		d.put(name, "waiting")
	}
}

func indented(lines []string) []string {
	out := make([]string, len(lines))
	for i, line := range lines {
		out[i] = "  " + kind.OneLine(line)
	}
	return out
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func quoted(args []string) string {
	out := make([]string, len(args))
	for i, a := range args {
		out[i] = a
		if a == "" || strings.ContainsAny(a, " \t\n\"'\\$`|&;<>()*?[]#~") {
			out[i] = strconv.Quote(kind.ClipTo(a, 200))
		}
	}
	return strings.Join(out, " ")
}

func amounts(list corev1.ResourceList) string {
	return amountsBy(list, func(corev1.ResourceName) string { return "" })
}

// amountsBy formats a resource list. by returns the name of the LimitRange that set a resource, or
// "" if none did.
func amountsBy(list corev1.ResourceList, by func(corev1.ResourceName) string) string {
	var out []string
	first := []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage, corev1.ResourcePods}
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(list)), func(name corev1.ResourceName) bool { return slices.Contains(first, name) })
	for _, name := range slices.Concat(first, others) {
		if q, ok := list[name]; ok {
			text := string(name) + " " + q.String()
			if by(name) != "" {
				text += " (from limitrange/" + by(name) + ")"
			}
			out = append(out, text)
		}
	}
	if len(out) == 0 {
		return kind.None
	}
	return strings.Join(out, ", ")
}

// probeText describes a probe's action, timing and thresholds.
func probeText(p *corev1.Probe) string {
	action := "nothing"
	switch {
	case p.Exec != nil:
		action = "exec " + quoted(p.Exec.Command)
	case p.HTTPGet != nil:
		action = fmt.Sprintf("GET %s://%s:%s%s", strings.ToLower(string(p.HTTPGet.Scheme)), p.HTTPGet.Host, p.HTTPGet.Port.String(), p.HTTPGet.Path)
	case p.TCPSocket != nil:
		action = "connect to tcp port " + p.TCPSocket.Port.String()
		if p.TCPSocket.Host != "" {
			action += " of host " + p.TCPSocket.Host
		}
	case p.GRPC != nil:
		action = fmt.Sprintf("grpc health check on port %d", p.GRPC.Port)
		if p.GRPC.Service != nil && *p.GRPC.Service != "" {
			action += " for service " + *p.GRPC.Service
		}
	}
	text := fmt.Sprintf("%s every %ds, timeout %ds", action, p.PeriodSeconds, p.TimeoutSeconds)
	if p.InitialDelaySeconds > 0 {
		text += fmt.Sprintf(", first after %ds", p.InitialDelaySeconds)
	}
	return text + fmt.Sprintf("; failure threshold %d, success threshold %d", p.FailureThreshold, p.SuccessThreshold)
}

// placement prints a summary of which Pod p replaces and why p was scheduled to its node.
func (d *description) placement(p *corev1.Pod) {
	if i := object.Replaces(p); i != nil {
		why := kind.OneLine(i.Why)
		if i.Reason == object.ReasonNodeLost {
			why = "that node was lost"
		}
		d.put("Replaces", fmt.Sprintf("%s on %s: %s", i.Pod, kind.OrNone(i.Node), why))
	}
	if c := object.JSONAnnotation[object.Placement](p, object.AnnotationPlaced); c != nil && len(c.Best) > 0 {
		d.put("Placement", c.Short())
	}
}
