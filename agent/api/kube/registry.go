package kube

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metainternalversion "k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
)

// A registry implements the storage interfaces of Kubernetes' handlers for a stored resource. Its
// methods return only Status errors.
type registry struct {
	tableConvertor
	server      *Server
	res         *resource.Resource
	subresource string
}

func (g *registry) New() runtime.Object { return g.res.New() }

func (g *registry) NewList() runtime.Object { return g.res.NewList() }

func (g *registry) namespace(ctx context.Context) string {
	if !g.res.Namespaced {
		return ""
	}
	return request.NamespaceValue(ctx)
}

// status converts err to a Status error about the named object. It returns nil for nil.
func (g *registry) status(ctx context.Context, name string, err error) error {
	if err == nil {
		return nil
	}
	return g.server.status(ctx, subject{g.res.GroupResource(), g.res.Kind.GroupKind(), g.namespace(ctx), name}, err)
}

// catchUp makes a read without a resourceVersion see all acknowledged writes.
func (g *registry) catchUp(ctx context.Context, version string) error {
	if version != "" {
		return nil
	}
	return g.server.catchUp(ctx)
}

func (g *registry) Get(ctx context.Context, name string, opt *metav1.GetOptions) (runtime.Object, error) {
	if err := g.catchUp(ctx, opt.ResourceVersion); err != nil {
		return nil, g.status(ctx, name, err)
	}
	obj, err := g.server.reader.Get(ctx, g.res, g.namespace(ctx), name, opt.ResourceVersion)
	if err == nil {
		err = g.redact(ctx, obj)
	}
	return obj, g.status(ctx, name, err)
}

func (g *registry) List(ctx context.Context, opt *metainternalversion.ListOptions) (runtime.Object, error) {
	if opt.Continue == "" { // a continue token names its own version
		if err := g.catchUp(ctx, opt.ResourceVersion); err != nil {
			return nil, g.status(ctx, "", err)
		}
	}
	list, err := g.server.reader.List(ctx, g.res, g.namespace(ctx), g.visible(ctx, opt))
	if err == nil {
		err = g.redact(ctx, list)
	}
	return list, g.status(ctx, "", err)
}

func (g *registry) Watch(ctx context.Context, opt *metainternalversion.ListOptions) (watch.Interface, error) {
	if !g.server.followsLeader() {
		return nil, g.status(ctx, "", backend.ErrNotLeader)
	}
	if err := g.catchUp(ctx, opt.ResourceVersion); err != nil {
		return nil, g.status(ctx, "", err)
	}
	w, err := g.server.reader.Watch(ctx, g.res, g.namespace(ctx), g.visible(ctx, opt))
	if err != nil {
		return nil, g.status(ctx, "", err)
	}
	go g.server.stopWhenCutOff(ctx, w)
	if redact := g.redactor(ctx); redact != nil {
		return redactWatch(ctx, w, redact), nil
	}
	return w, nil
}

// visible narrows a selection across all namespaces to the objects that the caller may see.
func (g *registry) visible(ctx context.Context, opt *metainternalversion.ListOptions) *metainternalversion.ListOptions {
	if g.res.Stored.Sources[0].Kind != object.KindSecret || g.namespace(ctx) != "" {
		return opt
	}
	hidden := g.server.cfg.Backend.HiddenSecrets(ctx)
	if hidden == "" {
		return opt
	}
	out := *opt
	out.FieldSelector = fields.OneTermNotEqualSelector("metadata.namespace", hidden)
	if opt.FieldSelector != nil && !opt.FieldSelector.Empty() {
		out.FieldSelector = fields.AndSelectors(opt.FieldSelector, out.FieldSelector)
	}
	return &out
}

// followsLeader reports whether this node's state still receives changes.
func (s *Server) followsLeader() bool {
	return s.cfg.Backend.Cfg.Consensus.Leader() != "" && s.cfg.Backend.IsVoter()
}

// cutOffInterval is the time between two checks of stopWhenCutOff. An election takes less.
const cutOffInterval = 5 * time.Second

// stopWhenCutOff stops a watch on a node that has lost its leader or its vote, so that the client
// reconnects instead of mistaking the silence for an absence of changes.
func (s *Server) stopWhenCutOff(ctx context.Context, w watch.Interface) {
	ticker := time.NewTicker(cutOffInterval)
	defer ticker.Stop()
	for failures := 0; failures < 2; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}

		failures++
		if s.followsLeader() {
			failures = 0
		}
	}
	w.Stop()
}

// accessor returns the metadata of an object of a stored resource. All of them have metadata.
func accessor(obj runtime.Object) metav1.Object {
	m, err := meta.Accessor(obj)
	if err != nil {
		panic(err)
	}
	return m
}
