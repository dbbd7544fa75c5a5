package streaming

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/rand"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Debug adds an ephemeral container to a Pod.
func (c *insideHandler) Debug(ctx context.Context, req *skeinv1.DebugRequest) (*skeinv1.DebugResponse, error) {
	pod, err := c.targetPod(ctx, req.GetPod())
	if err != nil {
		return nil, err
	}
	req.Target, err = selectContainer(pod, req.GetTarget())
	if err != nil {
		return nil, err
	}
	if pod.DeletionTimestamp != nil || core.PodFinished(pod) {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `see its logs with "skein logs `+pod.Name+backend.NamespaceFlag(pod.Namespace)+`"`,
			"pod %q cannot start containers, because its status is %s", pod.Name, core.PodStatus(pod))
	}
	added, warnings := debugContainer(pod, req)
	result, err := c.Store.Change(ctx, c.Writer(ctx), store.Options{}, store.Change{
		Key: object.KeyOf(pod), MustExist: true, Subresource: manifest.SubresourceEphemeralContainers,
		Edit: func(live object.Object) (object.Object, error) {
			spec := &live.(*corev1.Pod).Spec
			spec.EphemeralContainers = append(spec.EphemeralContainers, added)
			return live, nil
		},
	})
	if err != nil {
		return nil, err
	}
	return &skeinv1.DebugResponse{
		Pod:       &skeinv1.ObjectRef{Kind: "pod", Namespace: pod.Namespace, Name: pod.Name},
		Container: added.Name, Warnings: append(warnings, result.Warnings...),
	}, nil
}

// debugContainer returns the container that req describes. It has the security context of its
// target, so that it meets the namespace's policies and may inspect the target's processes.
func debugContainer(pod *corev1.Pod, req *skeinv1.DebugRequest) (e corev1.EphemeralContainer, warnings []string) {
	e.TargetContainerName = req.GetTarget()
	e.Name = cmp.Or(req.GetContainer(), "debugger-"+rand.String(5))
	e.Image = req.GetImage()
	e.Command = req.GetCommand()
	e.Stdin = req.GetStdin()
	e.TTY = req.GetTty()
	e.StdinOnce = e.Stdin && !e.TTY // a terminal can be attached again
	for _, text := range req.GetEnv() {
		name, value, _ := strings.Cut(text, "=")
		e.Env = append(e.Env, corev1.EnvVar{Name: name, Value: value})
	}
	podspec.EachContainer(&pod.Spec, func(c *corev1.Container) {
		if c.Name == e.TargetContainerName {
			e.SecurityContext = c.SecurityContext.DeepCopy()
		}
	})
	schema.SetDefault(&e.SecurityContext, corev1.SecurityContext{})
	security := e.SecurityContext
	security.ReadOnlyRootFilesystem = nil
	if req.User != nil {
		security.RunAsUser = req.User
		if req.GetUser() == 0 {
			security.RunAsNonRoot = new(false)
		}
	}
	if req.Group != nil {
		security.RunAsGroup = req.Group
	}
	for _, name := range req.GetCapabilities() {
		schema.SetDefault(&security.Capabilities, corev1.Capabilities{})
		security.Capabilities.Add = append(security.Capabilities.Add, corev1.Capability(strings.TrimPrefix(strings.ToUpper(name), "CAP_")))
	}
	if !slices.ContainsFunc(core.AllStatuses(pod), func(s corev1.ContainerStatus) bool { return s.Name == e.TargetContainerName && s.State.Running != nil }) && req.GetTarget() == "" {
		warnings = append(warnings, "container "+e.TargetContainerName+" is not running, so only the Pod's network is shared")
		e.TargetContainerName = ""
	}
	return e, warnings
}
