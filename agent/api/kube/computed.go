package kube

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metainternalversion "k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/endpoints/handlers"
	"k8s.io/apiserver/pkg/endpoints/handlers/negotiation"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/skein-dev/skein/agent/api/kube/resource"
)

func newRequest(info *request.RequestInfo) resource.Request {
	req := resource.Request{Namespace: info.Namespace, Name: info.Name, Labels: labels.Everything(), Fields: fields.Everything()}
	if len(info.Parts) > 3 {
		req.Path = strings.Join(info.Parts[3:], "/")
	}
	return req
}

// connect hands a request over to a stream or proxy.
func (e *endpoint) connect(w http.ResponseWriter, r *http.Request, info *request.RequestInfo) error {
	if !slices.Contains(e.res.Computed.ConnectMethods, r.Method) {
		return errMethod
	}
	if r.URL.Query().Has("dryRun") {
		return apierrors.NewBadRequest("dryRun is not supported")
	}
	if err := e.admitConnect(r, info); err != nil {
		return err
	}
	return e.res.Computed.Connect(w, r, newRequest(info))
}

// compute serves get, list and create for a resource that is not stored.
func (e *endpoint) compute(w http.ResponseWriter, r *http.Request, info *request.RequestInfo) error {
	g := computedRegistry{tableConvertor{e.res}, e, newRequest(info)}
	switch info.Verb {
	case "get":
		handlers.GetResource(g, e.readScope())(w, r)
	case "list":
		handlers.ListResource(g, nil, e.readScope(), false, 0)(w, r)
	default:
		return e.createComputed(w, r, g.req)
	}
	return nil
}

// createComputed does not use Kubernetes' handler, which would load a schema to record the
// ownership of fields that are never stored.
func (e *endpoint) createComputed(w http.ResponseWriter, r *http.Request, req resource.Request) error {
	scope := e.readScope()
	if _, _, err := negotiation.NegotiateOutputMediaType(r, scope.Serializer, negotiation.DefaultEndpointRestrictions); err != nil {
		return err
	}
	media, err := negotiation.NegotiateInputSerializer(r, false, scope.Serializer)
	if err != nil {
		return err
	}
	dryRun := r.URL.Query()["dryRun"]
	if slices.ContainsFunc(dryRun, func(v string) bool { return v != metav1.DryRunAll }) {
		return apierrors.NewBadRequest(`the only supported value of dryRun is "All"`)
	}
	req.DryRun = len(dryRun) > 0
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	obj, _, err := media.Serializer.Decode(body, &scope.Kind, e.res.New())
	if err != nil {
		return apierrors.NewBadRequest(fmt.Sprintf("the request body is not a valid %s: %v", scope.Kind.Kind, err))
	}
	if e.res.Subresource != "" { // Kubernetes calls no webhooks for reviews
		if err := e.admitComputed(r.Context(), req, admission.Create, obj, &metav1.CreateOptions{
			TypeMeta: metav1.TypeMeta{APIVersion: metav1.SchemeGroupVersion.String(), Kind: "CreateOptions"}, DryRun: dryRun,
		}); err != nil {
			return err
		}
	}
	out, err := e.res.Computed.Create(r.Context(), req, obj)
	if err != nil {
		return err
	}
	if status, ok := out.(*metav1.Status); ok && status.Code == 0 {
		status.Code = http.StatusCreated
	}
	responsewriters.WriteObjectNegotiated(scope.Serializer, negotiation.DefaultEndpointRestrictions, scope.Kind.GroupVersion(), w, r, http.StatusCreated, out, false)
	return nil
}

// computedRegistry implements rest.Getter and rest.Lister for one request.
type computedRegistry struct {
	tableConvertor
	e   *endpoint
	req resource.Request
}

func (g computedRegistry) NewList() runtime.Object { return g.of.NewList() }

func (g computedRegistry) Get(ctx context.Context, _ string, _ *metav1.GetOptions) (runtime.Object, error) {
	return g.call(ctx, g.of.Computed.Get)
}

func (g computedRegistry) List(ctx context.Context, opt *metainternalversion.ListOptions) (runtime.Object, error) {
	if opt.LabelSelector != nil {
		g.req.Labels = opt.LabelSelector
	}
	if opt.FieldSelector != nil {
		g.req.Fields = opt.FieldSelector
	}
	return g.call(ctx, g.of.Computed.List)
}

func (g computedRegistry) call(ctx context.Context, read func(context.Context, resource.Request) (runtime.Object, error)) (runtime.Object, error) {
	obj, err := read(ctx, g.req)
	if err != nil {
		return nil, g.e.server.status(ctx, subject{g.of.GroupResource(), g.of.Kind.GroupKind(), g.req.Namespace, g.req.Name}, err)
	}
	return obj, nil
}
