package object

import (
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/scheduling"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
)

// FormatReleased is the stored format of the first release: the least that a build reads
// that is a member of a cluster.
const FormatReleased = kind.FormatReleased

// newPodFields are the fields of a Pod's spec that came after FormatReleased, each with the
// format that brought it and all that is below it: "containers.resizePolicy". Older builds would leave them out when
// they run the Pod.
var newPodFields = map[string]uint32{
	"volumes.persistentVolumeClaim.claimName":       FormatReleased + 1,
	"volumes.persistentVolumeClaim.readOnly":        FormatReleased + 1,
	"volumes.ephemeral":                             networking.FormatEndpoints,
	"volumes.nfs":                                   networking.FormatEndpoints,
	"volumes.projected.sources.serviceAccountToken": podspec.FormatToken,
	"affinity.podAffinity":                          scheduling.Format,
	"affinity.podAntiAffinity":                      scheduling.Format,
	"priorityClassName":                             scheduling.Format,
	"topologySpreadConstraints":                     scheduling.Format,
	"affinity.nodeAffinity":                         scheduling.Format,
	"tolerations":                                   scheduling.Format,
}

// Format returns the least format whose builds understand an object, and what in it is so
// new, as a path or a kind.
func Format(obj Object) (format uint32, because string, err error) {
	k := KindOf(obj)
	format, because = k.Since, "the kind "+k.Name
	template, makes := PodTemplateOf(obj)
	annotations := []map[string]string{obj.GetAnnotations()}
	if makes {
		annotations = append(annotations, template.Meta.Annotations)
	}
	if s, is := obj.(*appsv1.StatefulSet); is {
		for i := range s.Spec.VolumeClaimTemplates {
			annotations = append(annotations, s.Spec.VolumeClaimTemplates[i].Annotations)
		}
	}
	if since, setting := volumeSettingsFormat(annotations...); since > format {
		format, because = since, setting
	}
	if makes && podspec.FormatUser > format {
		for _, key := range slices.Sorted(maps.Keys(template.Meta.Annotations)) {
			if strings.HasPrefix(key, podspec.AnnotationUser) || key == podspec.AnnotationFileOwners {
				format, because = podspec.FormatUser, "the annotation "+key
			}
		}
	}
	if makes && podspec.FormatComposeNetworks > format {
		if key := podspec.ComposeNetworkAnnotation(template.Meta.Annotations); key != "" {
			format, because = podspec.FormatComposeNetworks, "the annotation "+key
		}
	}
	if setting := storage.NewIn(obj); setting != "" {
		format, because = max(format, storage.FormatManual), setting
	}
	if makes && !podspec.SameSettings(template.Meta.Annotations, nil) && FormatCompose > format {
		format, because = FormatCompose, "the annotation "+podspec.AnnotationSettings+"CONTAINER"
	}
	if k.NewIn != nil {
		if since, path := k.NewIn(obj); since > format {
			format, because = since, path
		}
	}
	if field := newAccount(template.Spec); field != "" && core.FormatAccounts > format {
		format, because = core.FormatAccounts, schema.Dotted(schema.Dotted(template.Path, "spec"), field)
	}
	if !makes || len(newPodFields) == 0 {
		return format, because, nil
	}
	if lacks := podspec.Absent(template.Spec); len(lacks) > 0 && podspec.FormatAbsent > format {
		format, because = podspec.FormatAbsent, "what its Pods ask for ("+strings.Join(lacks, ", ")+")"
	}
	fields, err := schema.Paths(template.Spec)
	if err != nil {
		return 0, "", err
	}
	for _, path := range slices.Sorted(slices.Values(fields)) {
		if since := podFieldSince(path); since > format {
			format, because = since, schema.Dotted(schema.Dotted(template.Path, "spec"), path)
		}
	}
	return format, because, nil
}

// newAccount names the field of a Pod's spec, nil of what has no Pods, by which it is more of a
// ServiceAccount's than older builds let it be.
func newAccount(s *corev1.PodSpec) string {
	switch {
	case s == nil:
	case core.AccountOf(s) != core.DefaultAccount:
		return "serviceAccountName"
	case s.AutomountServiceAccountToken != nil && *s.AutomountServiceAccountToken:
		return "automountServiceAccountToken"
	}
	return ""
}

// podFieldSince returns the format that brought a field of a Pod's spec, 0 for the first one.
func podFieldSince(path string) uint32 {
	if strings.HasSuffix(path, ".httpGet.host") || strings.HasSuffix(path, ".tcpSocket.host") {
		return podspec.FormatProbeHost
	}
	for {
		if since, there := newPodFields[path]; there {
			return since
		}
		at := strings.LastIndexByte(path, '.')
		if at < 0 {
			return 0
		}
		path = path[:at]
	}
}
