package podspec

import (
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Kubernetes' limits on restart rules.
const (
	maxRestartRules = 20
	maxExitCodes    = 255
)

// IsSidecar reports whether an init container runs for the Pod's whole lifetime. It only checks
// restartPolicy, so it is also true for a regular container that sets Always.
func IsSidecar(c *corev1.Container) bool {
	return c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways
}

// termination validates a container's restart and termination message settings.
func (p *specValidator) termination(c *corev1.Container, at string) {
	if r := c.RestartPolicy; r != nil {
		switch *r {
		case corev1.ContainerRestartPolicyAlways, corev1.ContainerRestartPolicyOnFailure, corev1.ContainerRestartPolicyNever:
		default:
			p.Add(at+".restartPolicy", "%q: must be Always, OnFailure or Never", schema.Clip(string(*r)))
		}
	} else if len(c.RestartPolicyRules) > 0 {
		p.Add(at+".restartPolicy", "is required when restartPolicyRules is set")
	}
	p.restartRules(c.RestartPolicyRules, at+".restartPolicyRules")
	switch c.TerminationMessagePolicy {
	case "", corev1.TerminationMessageReadFile, corev1.TerminationMessageFallbackToLogsOnError:
	default:
		p.Add(at+".terminationMessagePolicy", "%q: must be File or FallbackToLogsOnError", schema.Clip(string(c.TerminationMessagePolicy)))
	}
	file := c.TerminationMessagePath
	switch {
	case file == "":
	case !path.IsAbs(file) || path.Clean(file) != file || file == "/" || strings.ContainsRune(file, 0):
		p.Add(at+".terminationMessagePath", "%q: must be a clean, absolute file path", schema.Clip(file))
	case strings.HasPrefix(file+"/", "/proc/"), strings.HasPrefix(file+"/", "/sys/"):
		p.Add(at+".terminationMessagePath", "%q is in a kernel file system", schema.Clip(file))
	case slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return path.Clean(m.MountPath) == file }):
		p.Add(at+".terminationMessagePath", "%q is already the mount path of a volume", schema.Clip(file))
	}
}

func (p *specValidator) restartRules(rules []corev1.ContainerRestartRule, at string) {
	if len(rules) > maxRestartRules {
		p.Add(at, "must have at most %d rules", maxRestartRules)
		return
	}
	for i := range rules {
		at := schema.Indexed(at, i)
		if rules[i].Action == "" {
			p.Add(at+".action", "is required; set it to Restart")
		}
		codes := rules[i].ExitCodes
		if codes == nil {
			p.Add(at+".exitCodes", "is required; list the exit codes that the rule applies to")
			continue
		}
		if codes.Operator != corev1.ContainerRestartRuleOnExitCodesOpIn && codes.Operator != corev1.ContainerRestartRuleOnExitCodesOpNotIn {
			p.Add(at+".exitCodes.operator", "%q: must be In or NotIn", schema.Clip(string(codes.Operator)))
		}
		if n := len(codes.Values); n == 0 || n > maxExitCodes {
			p.Add(at+".exitCodes.values", "has %d exit codes; must have 1 to %d", n, maxExitCodes)
			continue
		}
		for j, code := range codes.Values {
			p.Between(schema.Indexed(at+".exitCodes.values", j), int64(code), 0, 255)
		}
	}
}

// lifecycle validates a container's hooks and stop signal.
func (p *specValidator) lifecycle(c *corev1.Container, path string) {
	for _, h := range []struct {
		name string
		h    *corev1.LifecycleHandler
	}{{"postStart", c.Lifecycle.PostStart}, {"preStop", c.Lifecycle.PreStop}} {
		if h.h != nil {
			p.hook(h.h, c, path+"."+h.name)
		}
	}
	if s := c.Lifecycle.StopSignal; s != nil && !signalName.MatchString(string(*s)) {
		p.Hint(path+".stopSignal", "use a name such as SIGTERM, SIGQUIT or SIGRTMIN+3", "%q is not a valid signal", schema.Clip(string(*s)))
	}
}

var signalName = regexp.MustCompile(`^SIG([A-Z]{2,6}[12]?|RTMIN(\+[0-9]{1,2})?|RTMAX(-[0-9]{1,2})?)$`)

func (p *specValidator) hook(h *corev1.LifecycleHandler, c *corev1.Container, path string) {
	handlers := 0
	if h.Exec != nil {
		handlers++
		if len(h.Exec.Command) == 0 {
			p.Add(path+".exec.command", "is required")
		}
		p.argv(h.Exec.Command, path+".exec.command")
	}
	if h.HTTPGet != nil {
		handlers++
		p.httpGet(h.HTTPGet, c, path+".httpGet")
	}
	if h.Sleep != nil {
		handlers++
		p.Between(path+".sleep.seconds", h.Sleep.Seconds, 0, maxGrace)
	}
	switch {
	case handlers == 0:
		p.Add(path, "must set one of exec, httpGet, sleep")
	case handlers > 1:
		p.Add(path, "may have only one of exec, httpGet, sleep")
	}
}

// Running returns the containers that run for a Pod's whole lifetime: its sidecars and regular
// containers.
func Running(s *corev1.PodSpec) []*corev1.Container {
	var out []*corev1.Container
	for i := range s.InitContainers {
		if c := &s.InitContainers[i]; IsSidecar(c) {
			out = append(out, c)
		}
	}
	for i := range s.Containers {
		out = append(out, &s.Containers[i])
	}
	return out
}
