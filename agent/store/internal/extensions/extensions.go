// Package extensions checks the objects that extend the API: definitions, custom objects and APIServices.
package extensions

import (
	"strings"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apiregistration"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Rules checks the writes that extend the API.
type Rules struct {
	Now         func() time.Time
	Definitions *crd.Registry
}

// GuardDefinitions rejects the creation of a custom object whose kind does not exist or is being
// deleted. It returns the checks that make a transaction fail if a definition changes first.
func (ru *Rules) GuardDefinitions(batch *request.Set, ops []*logv1.Op) ([]*logv1.Op, error) {
	var checks []*logv1.Op
	var set *crd.Set
	seen := map[string]bool{}
	for i := range batch.Given {
		if key := batch.Given[i].Key(); key.Kind == object.KindCustomResourceDefinition && batch.DryRun {
			seen[key.Name] = true // a real run would have stored it
		}
	}
	for _, op := range ops {
		if key := op.GetKey(); key.GetKind() == object.KindCustomResourceDefinition {
			seen[key.GetName()] = true // the transaction already depends on this row
		}
	}
	for _, op := range ops {
		key := state.KeyOf(op.GetKey())
		if op.GetPut() == nil || !object.IsCustom(key.Kind) || seen[key.Kind] {
			continue
		}
		if set == nil {
			set = ru.Definitions.Current()
		}
		def := set.Named(key.Kind)
		switch {
		case op.GetExpect() != 0: // an existing object can always lose its finalizers
			continue
		case def == nil:
			return nil, reject.Errorf(reject.NotFound, "install its CustomResourceDefinition first", "the resource %s does not exist%s", key.Kind, reject.NothingChanged)
		case def.Terminating:
			return nil, reject.Errorf(reject.Forbidden, "", "create not allowed while custom resource definition is terminating")
		case def.Namespaced != (key.Namespace != ""):
			return nil, reject.WithField("metadata.namespace", reject.Errorf(reject.Invalid, "", "%s does not match the scope of its CustomResourceDefinition%s", describe.Key(key), reject.NothingChanged))
		}
		seen[key.Kind] = true
		checks = append(checks, object.Check(state.Key{Kind: object.KindCustomResourceDefinition, Name: def.Name}, def.RowVersion))
	}
	return checks, nil
}

// metricsGroup is the only built-in group that Kubernetes expects another server to serve.
const metricsGroup = "metrics.k8s.io"

// CheckAPIGroup rejects an APIService that would send the requests for a built-in group elsewhere.
func (ru *Rules) CheckAPIGroup(w *request.Write) error {
	spec := &w.Next.(*apiregistration.APIService).Spec
	if spec.Service == nil || spec.Group == metricsGroup {
		return nil
	}
	if !strings.Contains(spec.Group, ".") || crd.IsReserved(spec.Group) || spec.Group == gatewayv1.GroupName {
		return reject.WithField("spec.group", reject.Errorf(reject.Invalid, "use a domain of your own, such as api.example.com",
			"%s: spec.group: %q is reserved for the cluster's own APIs", describe.Key(w.Key), spec.Group))
	}
	return nil
}

// WarnMetricsService warns that the server of the resource metrics API is never called.
func (ru *Rules) WarnMetricsService(set *request.Set, i int) ([]string, error) {
	s := set.Out.Objects[i].(*apiregistration.APIService)
	if s.Name != apiregistration.Metrics || s.Spec.Service == nil {
		return nil, nil
	}
	return []string{"apiservice/" + s.Name + ` has no effect, because the cluster serves this API itself; ` +
		`"kubectl top", "skein top" and HorizontalPodAutoscalers work without metrics-server`}, nil
}

// EstablishDefinition sets the status of a CustomResourceDefinition, so that it is established by the
// transaction that creates it.
func (ru *Rules) EstablishDefinition(w *request.Write) error {
	next := w.Next.(*apiextensionsv1.CustomResourceDefinition)
	next.Status = *next.Status.DeepCopy() // it may be shared with an earlier attempt
	crd.SetStatus(next, ru.Definitions.Current(), ru.Now())
	return nil
}

// CheckCustomVersion rejects a custom object that was prepared for a version that its definition no
// longer has. Other changes to the definition are harmless: the row records the schema that it was
// pruned by, and is pruned again when it is read under another one.
func (ru *Rules) CheckCustomVersion(w *request.Write) error {
	c := w.Next.(*object.Custom)
	if def := ru.Definitions.Current().Named(c.Definition); def != nil && def.Version(c.GroupVersionKind().Version) == nil {
		return reject.Errorf(reject.Conflict, "try again", "the CustomResourceDefinition %s no longer has the version %s%s", def.Name, c.APIVersion, reject.NothingChanged)
	}
	return nil
}
