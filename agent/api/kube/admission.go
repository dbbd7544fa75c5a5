package kube

import (
	"context"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/skein-dev/skein/agent/api/kube/resource"
)

// admitComputed runs admission for a request that Kubernetes' handlers do not serve.
func (e *endpoint) admitComputed(ctx context.Context, req resource.Request, op admission.Operation, obj, options runtime.Object) error {
	user, _ := request.UserFrom(ctx)
	attrs := admission.NewAttributesRecord(obj, nil, e.res.Kind, req.Namespace, req.Name, e.res.GroupVersionResource, e.res.Subresource, op, options, req.DryRun, user)
	if m, ok := e.server.cfg.Admission.(admission.MutationInterface); ok {
		if err := m.Admit(ctx, attrs, e.readScope()); err != nil {
			return err
		}
	}
	if v, ok := e.server.cfg.Admission.(admission.ValidationInterface); ok {
		return v.Validate(ctx, attrs, e.readScope())
	}
	return nil
}

// admitConnect runs admission for a stream or a proxy. Changes to the options have no effect.
func (e *endpoint) admitConnect(r *http.Request, info *request.RequestInfo) error {
	req := newRequest(info)
	query := r.URL.Query()
	flag := func(name string) bool {
		return query.Has(name) && !slices.Contains([]string{"0", "false"}, strings.ToLower(query.Get(name)))
	}
	options := e.res.New()
	switch o := options.(type) {
	case *corev1.PodExecOptions:
		*o = corev1.PodExecOptions{Stdin: flag("stdin"), Stdout: flag("stdout"), Stderr: flag("stderr"), TTY: flag("tty"), Container: query.Get("container"), Command: query["command"]}
	case *corev1.PodAttachOptions:
		*o = corev1.PodAttachOptions{Stdin: flag("stdin"), Stdout: flag("stdout"), Stderr: flag("stderr"), TTY: flag("tty"), Container: query.Get("container")}
	case *corev1.PodPortForwardOptions:
	case *corev1.PodProxyOptions:
		o.Path = "/" + req.Path
	case *corev1.ServiceProxyOptions:
		o.Path = "/" + req.Path
	case *corev1.NodeProxyOptions:
		o.Path = "/" + req.Path
	default: // a read, such as that of a log
		return nil
	}
	return e.admitComputed(r.Context(), req, admission.Connect, options, nil)
}
