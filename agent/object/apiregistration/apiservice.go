// Package apiregistration describes APIServices, which add the API of another server to the
// Kubernetes API.
package apiregistration

import (
	"cmp"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/util/validation"
	v1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Metrics is the name of the APIService that metrics-server registers. It is accepted so that the
// chart can be installed, but the cluster keeps serving that API itself.
const Metrics = "v1beta1.metrics.k8s.io"

// Some of the reasons of the condition Available.
const (
	ReasonServiceNotFound = "ServiceNotFound"
	ReasonDefinedLocally  = "DefinedLocally" // a CustomResourceDefinition serves the same version
)

// APIService is the type of the kind's objects.
type APIService = v1.APIService

// APIServiceKind describes APIServices.
func APIServiceKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "APIService", APIVersion: v1.SchemeGroupVersion.String(), Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Immutable PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: slices.Concat(schema.Within("spec", []schema.Rule{schema.Accept(
			"group", "version", "groupPriorityMinimum", "versionPriority", "caBundle", "insecureSkipTLSVerify",
			"service.namespace", "service.name", "service.port",
		)}), []schema.Rule{schema.ClusterSets("status")}),
	}, kind.Parts[APIService]{
		Columns: []kind.ColumnOf[APIService]{
			kind.NameColumn[APIService](),
			{Name: "Service", Cell: func(s *APIService, _ *kind.TableOptions) string { return describeService(s) }},
			{Name: "Available", Cell: func(s *APIService, _ *kind.TableOptions) string { return describeAvailability(s) }},
			kind.AgeColumn[APIService](),
		},
		Default:  func(s *APIService) { v1.SetObjectDefaults_APIService(s) },
		Validate: validate,
		Spec:     func(s *APIService) any { return &s.Spec },
		Status:   func(next, old *APIService) { next.Status = old.Status },
	})
}

// Name returns the name of the APIService for a version of an API group.
func Name(group, version string) string { return version + "." + group }

// Remote reports whether another server serves the API of s.
func Remote(s *APIService) bool { return s.Spec.Service != nil && s.Name != Metrics }

// Availability returns the condition Available, or nil if the leader has not set it yet.
func Availability(s *APIService) *v1.APIServiceCondition {
	for i := range s.Status.Conditions {
		if c := &s.Status.Conditions[i]; c.Type == v1.Available {
			return c
		}
	}
	return nil
}

// Outage returns why the last check of the server of s failed, or "" if it did not.
func Outage(s *APIService) string {
	if c := Availability(s); c != nil && c.Status == v1.ConditionFalse && Remote(s) {
		return cmp.Or(c.Message, c.Reason, "its condition Available is False")
	}
	return ""
}

// KeepCABundle copies the CA bundle of old to next, unless next has its own way to trust the server.
// Manifests omit the bundle because a controller injects it.
func KeepCABundle(next, old *APIService) {
	if next.Spec.Service != nil && len(next.Spec.CABundle) == 0 && !next.Spec.InsecureSkipTLSVerify {
		next.Spec.CABundle = old.Spec.CABundle
	}
}

func describeService(s *APIService) string {
	if ref := s.Spec.Service; ref != nil {
		return ref.Namespace + "/" + ref.Name
	}
	return "Local"
}

func describeAvailability(s *APIService) string {
	switch c := Availability(s); {
	case c == nil:
		return string(v1.ConditionUnknown)
	case c.Status != v1.ConditionTrue && c.Reason != "":
		return fmt.Sprintf("%s (%s)", c.Status, c.Reason)
	default:
		return string(c.Status)
	}
}

func validate(p *schema.Problems, s *APIService) {
	spec := &s.Spec
	p.Each("spec.group", spec.Group, validation.IsDNS1123Subdomain(spec.Group))
	p.Each("spec.version", spec.Version, validation.IsDNS1035Label(spec.Version))
	if want := Name(spec.Group, spec.Version); s.Name != want {
		p.Add("metadata.name", "must be %q, which is spec.version and spec.group", schema.Clip(want))
	}
	p.Between("spec.groupPriorityMinimum", int64(spec.GroupPriorityMinimum), 1, 20000)
	p.Between("spec.versionPriority", int64(spec.VersionPriority), 1, 1000)
	ref := spec.Service
	if ref == nil {
		if len(spec.CABundle) > 0 || spec.InsecureSkipTLSVerify {
			p.Add("spec.service", "is required with caBundle or insecureSkipTLSVerify")
		}
		return
	}
	if ref.Namespace == "" {
		p.Add("spec.service.namespace", "is required")
	}
	if ref.Name == "" {
		p.Add("spec.service.name", "is required")
	}
	if ref.Port != nil {
		p.Between("spec.service.port", int64(*ref.Port), 1, 65535)
	}
	if len(spec.CABundle) > 0 && spec.InsecureSkipTLSVerify {
		p.Add("spec.insecureSkipTLSVerify", "must not be true if caBundle is set")
	}
}
