package object

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/internal/project/discovery"
)

const (
	maxAnnotations = 256 << 10 // total bytes per object, as in Kubernetes
	// maxDeployName leaves room for the suffixes of Revision and Pod names.
	maxDeployName = 253 - len("-0123456789-01234")
)

// Validate adds an object's validation errors to p. The object must already be defaulted.
func Validate(obj Object, p *schema.Problems) {
	k := KindOf(obj)
	if IsCustom(k.Name) || k.Name == KindCustomResourceDefinition {
		validateExtensionMetadata(p, obj)
		return
	}
	validateMetadata(p, obj)
	if k.Validate != nil {
		k.Validate(obj, p)
	}
	if template, ok := PodTemplateOf(obj); ok && k.Manifest {
		validateTemplate(p, obj, template)
	}
}

// validateTemplate validates an object's Pod template.
func validateTemplate(p *schema.Problems, obj Object, t PodTemplate) {
	if t.Path == "" { // a bare Pod: the metadata is the object's own
		podspec.ValidateComposeNetwork(p, obj.GetAnnotations(), "metadata.annotations")
		podspec.Validate(p, t.Spec, obj.GetName(), obj.GetNamespace(), "spec")
		return
	}
	labels := t.Path + ".metadata.labels"
	annotations := t.Path + ".metadata.annotations"
	p.Labels(t.Meta.Labels, labels)
	validateAnnotations(p, t.Meta.Annotations, annotations)
	for _, key := range slices.Sorted(maps.Keys(t.Meta.Labels)) {
		if strings.HasPrefix(key, annotationPrefix) {
			p.Add(schema.Keyed(labels, key), "skein.dev labels are reserved for the cluster")
		}
	}
	validateVolumeSettings(p, t.Meta.Annotations, annotations, false, true)
	rejectAutomatic(p, t.Meta.Annotations, annotations)
	podspec.ValidateComposeNetwork(p, t.Meta.Annotations, annotations)
	podspec.ValidateUsers(p, t.Meta.Annotations, t.Spec, annotations)
	podspec.Validate(p, t.Spec, PodName(RevisionName(obj.GetName(), "0123456789"), 0), obj.GetNamespace(), t.Path+".spec")
}

// validateExtensionMetadata applies only Kubernetes' generic rules. Operators use finalizers without
// a domain, and copy annotations from their objects to Pods and claims.
func validateExtensionMetadata(p *schema.Problems, obj Object) {
	for _, err := range apivalidation.ValidateObjectMetaAccessor(obj, KindOf(obj).Namespaced, apivalidation.NameIsDNSSubdomain, field.NewPath("metadata")) {
		p.Add(err.Field, "%s", err.ErrorBody())
	}
}

func validateMetadata(p *schema.Problems, obj Object) {
	k := KindOf(obj)
	name := obj.GetName()
	ns := obj.GetNamespace()
	switch {
	case name == "":
		p.Add("metadata.name", "is required")
	case k.Name == KindNamespace:
		p.Each("metadata.name", name, validation.IsDNS1123Label(name))
	case k.FreeName:
		p.Each("metadata.name", name, content.IsPathSegmentName(name))
	default:
		p.Each("metadata.name", name, validation.IsDNS1123Subdomain(name))
	}
	if template, ok := PodTemplateOf(obj); ok && template.Path != "" && len(name) > maxDeployName {
		p.Add("metadata.name", "must be at most %d characters, to leave room for Pod name suffixes", maxDeployName)
	}
	switch {
	case k.Namespaced:
		p.Each("metadata.namespace", ns, validation.IsDNS1123Label(ns))
	case ns != "":
		p.Add("metadata.namespace", "a %s is not namespaced", k.Singular)
	}
	p.Labels(obj.GetLabels(), "metadata.labels")
	validateAnnotations(p, obj.GetAnnotations(), "metadata.annotations")
	validateLifecycle(p, obj)
	if v, ok := obj.GetAnnotations()[core.AnnotationAPIToken]; ok && (k.PodTemplate == nil || v != core.APITokenMount) {
		p.Hint(schema.Keyed("metadata.annotations", core.AnnotationAPIToken), "to mount no token, set automountServiceAccountToken: false",
			"%q: must be %q, and is only valid on Pods and workloads", schema.Clip(v), core.APITokenMount)
	}
	for _, key := range core.PoliciesIn(obj.GetAnnotations()) {
		if k.Name != KindNamespace {
			p.Hint(schema.Keyed("metadata.annotations", key), "set it on the namespace", "is only valid on Namespaces")
		}
	}
	if _, ok := obj.GetAnnotations()[AnnotationPublish]; ok && k.Name != KindService {
		p.Hint(schema.Keyed("metadata.annotations", AnnotationPublish), "set it on the Service that selects the Pods", "is only valid on Services")
	}
	if _, ok := obj.GetAnnotations()[ingress.AnnotationTLS]; ok && k.Name != KindIngress {
		p.Hint(schema.Keyed("metadata.annotations", ingress.AnnotationTLS), "set it on the Ingress", "is only valid on Ingresses")
	}
	if v, ok := obj.GetAnnotations()[ingress.AnnotationReportErrors]; ok && (k.Name != KindIngress || v != "true" && v != "false") {
		p.Add(schema.Keyed("metadata.annotations", ingress.AnnotationReportErrors), `%q: must be "true" or "false", and is only valid on Ingresses and routes`, schema.Clip(v))
	}
	if v, ok := obj.GetAnnotations()[AnnotationConfig]; ok && (k.Name != KindDeployment || v != ConfigLive && v != apps.ConfigRollout) {
		p.Hint(schema.Keyed("metadata.annotations", AnnotationConfig), "remove it to roll out a new revision when a ConfigMap or Secret changes",
			"%q: must be %q or %q, and is only valid on Deployments", schema.Clip(v), ConfigLive, apps.ConfigRollout)
	}
	for _, key := range slices.Sorted(maps.Keys(obj.GetAnnotations())) {
		if strings.HasPrefix(key, podspec.AnnotationUlimit) && k.Name != KindPod {
			p.Hint(schema.Keyed("metadata.annotations", key), "in a Deployment, set it in spec.template.metadata.annotations", "is only valid on Pods")
		}
		if strings.HasPrefix(key, podspec.AnnotationUser) && k.Name != KindPod {
			p.Hint(schema.Keyed("metadata.annotations", key), "in a Deployment, set it in spec.template.metadata.annotations", "is only valid on Pods")
		}
	}
	validateVolumeSettings(p, obj.GetAnnotations(), "metadata.annotations", k.Name == KindPersistentVolumeClaim, k.Name == KindPod)
	if k.Name != KindStorageClass {
		rejectAutomatic(p, obj.GetAnnotations(), "metadata.annotations")
	}
	if k.Name != KindPersistentVolumeClaim && k.Name != KindNamespace {
		rejectBackupSettings(p, obj.GetAnnotations(), "metadata.annotations")
	}
	for key, value := range obj.GetLabels() {
		if strings.HasPrefix(key, annotationPrefix) && (k.Name != KindNode || key != LabelVoter || value != "never") {
			hint := "remove it"
			if k.Name == KindNode {
				hint = "set " + LabelVoter + "=never to prevent a node from becoming a voter"
			}
			p.Hint(schema.Keyed("metadata.labels", key), hint, "skein.dev labels are reserved for the cluster")
		}
	}
}

// knownAnnotations are the skein.dev annotations that objects may have.
var knownAnnotations = append([]string{
	AnnotationKey, AnnotationAdvertise, AnnotationApplied, AnnotationAppliedBy, AnnotationSubmitted, AnnotationRestarted, AnnotationRevision,
	AnnotationExclusive, AnnotationWhenIsolated, AnnotationHostPath, core.AnnotationNFS,
	AnnotationPrivileged, AnnotationCapabilities, AnnotationPublish, networking.AnnotationNames,
	networking.AnnotationAllPorts, networking.AnnotationGatewayPorts, AnnotationTunnelKey, AnnotationDrain, AnnotationConfig,
	apps.AnnotationOperated, apps.AnnotationKubernetesRollout, core.AnnotationNextImages, networking.AnnotationUserDefined,
	core.AnnotationAPIToken, core.AnnotationUnused, rbac.AnnotationActive, podsecurity.AnnotationActive, AnnotationBuiltin, podspec.AnnotationTokenMounted,
	batch.AnnotationRecord, batch.AnnotationCronJob, quota.AnnotationLimits, core.AnnotationFirstAccount, core.AnnotationLaterAccount,
	networking.AnnotationPodAddresses, networking.AnnotationProbe, networking.AnnotationResume, networking.AnnotationServer, ingress.AnnotationTLS, ingress.AnnotationClaims, ingress.AnnotationRenew,
	autoscaling.AnnotationIdleTimeout, autoscaling.AnnotationAsleep, autoscaling.AnnotationOnDemand,
	ingress.AnnotationReportErrors, storage.AnnotationAutomatic,
	core.AnnotationCopyOf, core.AnnotationExpires, composenet.AnnotationAddsToProject,
	discovery.AnnotationGrant, discovery.AnnotationListed, discovery.AnnotationSocket,
}, slices.Concat(storage.VolumeSettings, backup.Settings)...)

func validateAnnotations(p *schema.Problems, set map[string]string, path string) {
	total := 0
	for _, key := range slices.Sorted(maps.Keys(set)) {
		keyPath := schema.Keyed(path, key)
		if key != corev1.LastAppliedConfigAnnotation || path != "metadata.annotations" { // kubectl's copy is as large as the object
			total += len(key) + len(set[key])
		}
		p.Each(keyPath, key, validation.IsQualifiedName(strings.ToLower(key)))
		switch {
		case validateRollout(p, key, set[key], keyPath):
		case key == AnnotationExclusive:
			if v := set[key]; v != "true" {
				p.Hint(keyPath, "remove it to allow two instances of the Pod to run at once", `%q: must be "true"`, schema.Clip(v))
			}
		case key == AnnotationWhenIsolated:
			switch v := set[key]; {
			case v != core.IsolatedKeep && v != core.IsolatedStop:
				p.Add(keyPath, "%q: must be %q or %q", schema.Clip(v), core.IsolatedKeep, core.IsolatedStop)
			case v == core.IsolatedKeep && core.Exclusive(set):
				p.Hint(keyPath, "remove it; an exclusive Pod is always stopped when its node is isolated", "%q: not allowed on an exclusive Pod", v)
			}
		case strings.HasPrefix(key, podspec.AnnotationUlimit):
			if err := podspec.CheckUlimit(strings.TrimPrefix(key, podspec.AnnotationUlimit), set[key]); err != nil {
				p.Add(keyPath, "%v", err)
			}
		case strings.HasPrefix(key, podspec.AnnotationSettings):
			if _, err := podspec.ParseSettings(set[key]); err != nil {
				p.Add(keyPath, "%v", err)
			}
		case strings.HasPrefix(key, podspec.AnnotationUser):
			if err := podspec.CheckUser(set[key]); err != nil {
				p.Add(keyPath, "%q: %v", schema.Clip(set[key]), err)
			}
		case slices.Contains(storage.VolumeSettings, key):
			if err := storage.CheckVolumeSetting(key, set[key]); err != nil {
				p.Add(keyPath, "%q: %v", schema.Clip(set[key]), err)
			}
		case slices.Contains(backup.Settings, key):
			if err := backup.Check(key, set[key]); err != nil {
				p.Add(keyPath, "%q: %v", schema.Clip(set[key]), err)
			}
		case IsHistoryAnnotation(key):
		case path == "metadata.annotations" && core.IsPolicy(key):
		case path != "metadata.annotations" && IsStateAnnotation(key): // see InheritedAnnotations
		case path == "metadata.annotations" && slices.Contains(slices.Concat(storage.VolumeAnnotations, storage.ClusterAnnotations), key): // package store prevents users from changing these
		case strings.HasPrefix(key, annotationPrefix) && !slices.Contains(knownAnnotations, key):
			if near := schema.NearestName(key, knownAnnotations); near != "" {
				p.Add(keyPath, "unknown skein.dev annotation; did you mean %s?", near)
			} else {
				p.Add(keyPath, "unknown skein.dev annotation")
			}
		}
	}
	if total > maxAnnotations {
		p.Add(path, "total size exceeds %d KB", maxAnnotations>>10)
	}
}

// validateRollout validates a Deployment's rollout annotation. It reports whether key is one.
func validateRollout(p *schema.Problems, key, value, keyPath string) bool {
	switch key {
	case AnnotationRollback:
		if value != RollbackManual && value != apps.RollbackAuto {
			p.Hint(keyPath, "remove it to roll back failed revisions automatically", "%q: must be %q or %q", schema.Clip(value), RollbackManual, apps.RollbackAuto)
		}
	case AnnotationCanary:
		if n, err := strconv.Atoi(value); err != nil || n < 1 || strings.HasPrefix(value, "+") {
			p.Hint(keyPath, "remove it to roll out new revisions without a canary step", "%q: must be the number of canary Pods, at least 1", schema.Clip(value))
		}
	case AnnotationPromoted, AnnotationRollbackTarget:
	default:
		return false
	}
	return true
}
