package object

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

const (
	maxAnnotations = 256 << 10 // bytes of one object's, as in Kubernetes
	// maxDeployName leaves room for what Revisions and Pods append.
	maxDeployName = 253 - len("-0123456789-01234")
)

// Validate says what is wrong with an object whose defaults have been filled in.
func Validate(obj Object, p *schema.Problems) {
	validateMetadata(p, obj)
	k := KindOf(obj)
	if k.Validate != nil {
		k.Validate(obj, p)
	}
	if template, makes := PodTemplateOf(obj); makes && k.Manifest {
		validateTemplate(p, obj, template)
	}
}

// validateTemplate checks what an object's Pods are made from.
func validateTemplate(p *schema.Problems, obj Object, t PodTemplate) {
	if t.Path == "" { // its metadata is the object's own
		podspec.ValidateComposeNetwork(p, obj.GetAnnotations(), "metadata.annotations")
		podspec.Validate(p, t.Spec, obj.GetName(), obj.GetNamespace(), "spec")
		return
	}
	labels, annotations := t.Path+".metadata.labels", t.Path+".metadata.annotations"
	p.Labels(t.Meta.Labels, labels)
	validateAnnotations(p, t.Meta.Annotations, annotations)
	for _, key := range slices.Sorted(maps.Keys(t.Meta.Annotations)) {
		if IsClusterAnnotation(key) {
			p.Hint(schema.Keyed(annotations, key), "remove it", "is written by the cluster")
		}
	}
	for _, key := range slices.Sorted(maps.Keys(t.Meta.Labels)) {
		switch {
		case key == LabelTemplateHash:
			p.Add(schema.Keyed(labels, key), "is set by the %s: remove it", KindOf(obj).Name)
		case strings.HasPrefix(key, annotationPrefix):
			p.Add(schema.Keyed(labels, key), "labels of skein.dev are the cluster's own")
		}
	}
	validateVolumeSettings(p, t.Meta.Annotations, annotations, false, true)
	podspec.ValidateComposeNetwork(p, t.Meta.Annotations, annotations)
	podspec.ValidateUsers(p, t.Meta.Annotations, t.Spec, annotations)
	podspec.Validate(p, t.Spec, PodName(RevisionName(obj.GetName(), "0123456789"), 0), obj.GetNamespace(), t.Path+".spec")
}

func validateMetadata(p *schema.Problems, obj Object) {
	k := KindOf(obj)
	name, ns := obj.GetName(), obj.GetNamespace()
	switch {
	case name == "":
		p.Add("metadata.name", "is missing")
	case k.Name == KindNamespace:
		p.Each("metadata.name", name, validation.IsDNS1123Label(name))
	case k.FreeName:
		p.Each("metadata.name", name, content.IsPathSegmentName(name))
	default:
		p.Each("metadata.name", name, validation.IsDNS1123Subdomain(name))
	}
	if template, makes := PodTemplateOf(obj); makes && template.Path != "" && len(name) > maxDeployName {
		p.Add("metadata.name", "longer than %d characters: its Pods' names would not fit", maxDeployName)
	}
	switch {
	case k.Namespaced:
		p.Each("metadata.namespace", ns, validation.IsDNS1123Label(ns))
	case ns != "":
		p.Add("metadata.namespace", "a %s belongs to no namespace", k.Singular)
	}
	p.Labels(obj.GetLabels(), "metadata.labels")
	validateAnnotations(p, obj.GetAnnotations(), "metadata.annotations")
	for _, key := range core.Policies {
		if _, given := obj.GetAnnotations()[key]; given && k.Name != KindNamespace {
			p.Hint(schema.Keyed("metadata.annotations", key), "set it on the namespace", "is a policy of namespaces")
		}
	}
	if _, given := obj.GetAnnotations()[AnnotationPublish]; given && k.Name != KindService {
		p.Hint(schema.Keyed("metadata.annotations", AnnotationPublish), "set it on the Service that leads to the Pods", "is of Services")
	}
	if v, given := obj.GetAnnotations()[AnnotationConfig]; given && (k.Name != KindDeployment || v != ConfigLive) {
		p.Hint(schema.Keyed("metadata.annotations", AnnotationConfig), "remove it, and a changed ConfigMap or Secret is a new revision", "%q: want %q, on a Deployment", schema.Clip(v), ConfigLive)
	}
	for _, key := range slices.Sorted(maps.Keys(obj.GetAnnotations())) {
		if strings.HasPrefix(key, podspec.AnnotationUlimit) && k.Name != KindPod {
			p.Hint(schema.Keyed("metadata.annotations", key), "of a Deployment set it on spec.template.metadata.annotations", "is a limit of Pods")
		}
		if strings.HasPrefix(key, podspec.AnnotationUser) && k.Name != KindPod {
			p.Hint(schema.Keyed("metadata.annotations", key), "of a Deployment set it on spec.template.metadata.annotations", "is a user of Pods")
		}
	}
	validateVolumeSettings(p, obj.GetAnnotations(), "metadata.annotations", k.Name == KindPersistentVolumeClaim, k.Name == KindPod)
	if k.Name != KindPersistentVolumeClaim && k.Name != KindNamespace {
		refuseBackupSettings(p, obj.GetAnnotations(), "metadata.annotations")
	}
	for key, value := range obj.GetLabels() {
		if strings.HasPrefix(key, annotationPrefix) && (k.Name != KindNode || key != LabelVoter || value != "never") {
			hint := "remove it"
			if k.Name == KindNode {
				hint = LabelVoter + ": never keeps a node from voting"
			}
			p.Hint(schema.Keyed("metadata.labels", key), hint, "labels of skein.dev are the cluster's own")
		}
	}
}

// ours are the annotations of skein.dev that objects may carry.
var ours = append([]string{AnnotationKey, AnnotationAdvertise, AnnotationApplied, AnnotationRestarted, AnnotationRevision, AnnotationExclusive, AnnotationWhenIsolated, AnnotationHostPath, core.AnnotationNFS, AnnotationPrivileged, AnnotationCapabilities, AnnotationPublish, networking.AnnotationNames, networking.AnnotationAllPorts, AnnotationTunnelKey, AnnotationDrain, AnnotationConfig, batch.AnnotationRecord, batch.AnnotationCronJob, quota.AnnotationLimits, networking.AnnotationPodAddresses}, slices.Concat(storage.VolumeSettings, backup.Settings)...)

func validateAnnotations(p *schema.Problems, set map[string]string, path string) {
	total := 0
	for _, key := range slices.Sorted(maps.Keys(set)) {
		at := schema.Keyed(path, key)
		total += len(key) + len(set[key])
		p.Each(at, key, validation.IsQualifiedName(strings.ToLower(key)))
		switch {
		case validateRollout(p, key, set[key], at):
		case key == AnnotationExclusive:
			if v := set[key]; v != "true" {
				p.Hint(at, "remove it from a Pod that may run twice", "%q: want \"true\"", schema.Clip(v))
			}
		case key == AnnotationWhenIsolated:
			switch v := set[key]; {
			case v != core.IsolatedKeep && v != core.IsolatedStop:
				p.Add(at, "%q: want %q or %q", schema.Clip(v), core.IsolatedKeep, core.IsolatedStop)
			case v == core.IsolatedKeep && core.Exclusive(set):
				p.Hint(at, "remove it: an exclusive Pod is stopped where it is isolated", "%q: not of an exclusive Pod", v)
			}
		case strings.HasPrefix(key, podspec.AnnotationUlimit):
			if err := podspec.CheckUlimit(strings.TrimPrefix(key, podspec.AnnotationUlimit), set[key]); err != nil {
				p.Add(at, "%v", err)
			}
		case strings.HasPrefix(key, podspec.AnnotationSettings):
			if _, err := podspec.ParseSettings(set[key]); err != nil {
				p.Add(at, "%v", err)
			}
		case strings.HasPrefix(key, podspec.AnnotationUser):
			if err := podspec.CheckUser(set[key]); err != nil {
				p.Add(at, "%q: %v", schema.Clip(set[key]), err)
			}
		case slices.Contains(storage.VolumeSettings, key):
			if err := storage.CheckVolumeSetting(key, set[key]); err != nil {
				p.Add(at, "%q: %v", schema.Clip(set[key]), err)
			}
		case slices.Contains(backup.Settings, key):
			if err := backup.Check(key, set[key]); err != nil {
				p.Add(at, "%q: %v", schema.Clip(set[key]), err)
			}
		case IsHistoryAnnotation(key):
		case path == "metadata.annotations" && slices.Contains(slices.Concat(storage.VolumeAnnotations, storage.VolumeFacts), key): // people cannot change it, see package store
		case strings.HasPrefix(key, annotationPrefix) && !slices.Contains(ours, key):
			if near := schema.NearestName(key, ours); near != "" {
				p.Add(at, "unknown annotation of skein.dev; did you mean %s?", near)
			} else {
				p.Add(at, "unknown annotation of skein.dev")
			}
		}
	}
	if total > maxAnnotations {
		p.Add(path, "larger than %d KB in all", maxAnnotations>>10)
	}
}

// rollout checks an annotation that steers the rollouts of a Deployment, and tells
// whether it is one.
func validateRollout(p *schema.Problems, key, value, at string) bool {
	switch key {
	case AnnotationRollback:
		if value != RollbackManual {
			p.Hint(at, "remove it, and a revision that fails is rolled back", "%q: want %q", schema.Clip(value), RollbackManual)
		}
	case AnnotationCanary:
		if n, err := strconv.Atoi(value); err != nil || n < 1 || strings.HasPrefix(value, "+") {
			p.Hint(at, "remove it, and nobody has to promote new revisions", "%q: want how many Pods a new revision begins with, from 1", schema.Clip(value))
		}
	case AnnotationPromoted, AnnotationRollbackTarget:
	default:
		return false
	}
	return true
}
