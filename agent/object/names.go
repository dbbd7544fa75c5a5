package object

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/discovery"
)

// DefaultNamespace is the namespace of objects that do not specify one. It always exists.
const DefaultNamespace = "default"

// Labels and annotations that are not specific to one kind.
const (
	LabelCopy = "skein.dev/copy" // "true" on a Revision's copies of ConfigMaps and Secrets

	AnnotationApplied = "skein.dev/applied" // keys set by the last applied manifest; see Update
	// AnnotationSubmitted records where skein's defaults differ from the object that a client of the
	// Kubernetes API wrote. See package agent/api/kube/view.
	AnnotationSubmitted = "skein.dev/submitted"

	annotationPrefix = "skein.dev/"
)

// Kind-specific labels and annotations. See packages core and apps.
const (
	LabelZone              = corev1.LabelTopologyZone
	LabelLeader            = core.LabelLeader
	LabelVoter             = core.LabelVoter
	LabelTemplateHash      = core.LabelTemplateHash
	LabelServiceName       = networking.LabelServiceName
	AnnotationKey          = core.AnnotationKey
	AnnotationAdvertise    = core.AnnotationAdvertise
	AnnotationTunnelKey    = core.AnnotationTunnelKey
	AnnotationDrain        = core.AnnotationDrain
	AnnotationHostPath     = core.AnnotationHostPath
	AnnotationPrivileged   = core.AnnotationPrivileged
	AnnotationCapabilities = core.AnnotationCapabilities
	AnnotationPublish      = networking.AnnotationPublish
	AnnotationExclusive    = core.AnnotationExclusive
	AnnotationWhenIsolated = core.AnnotationWhenIsolated

	PolicyAllow = core.PolicyAllow

	AnnotationRestarted      = apps.AnnotationRestarted
	AnnotationRevision       = apps.AnnotationRevision
	AnnotationRollback       = apps.AnnotationRollback
	AnnotationCanary         = apps.AnnotationCanary
	AnnotationPromoted       = apps.AnnotationPromoted
	AnnotationRollbackTarget = apps.AnnotationRollbackTarget
	AnnotationConfig         = apps.AnnotationConfig
	RollbackManual           = apps.RollbackManual
	ConfigLive               = apps.ConfigLive
	ConfigMissing            = apps.ConfigMissing
)

// Condition types and reasons. See packages core and apps.
const (
	ReasonComplete         = apps.ReasonComplete
	ReasonProgressDeadline = apps.ReasonProgressDeadline
	ReasonRevFailed        = apps.ReasonRevFailed
	ReasonRollingBack      = apps.ReasonRollingBack
	ReasonRolledBack       = apps.ReasonRolledBack
	ReasonCanary           = apps.ReasonCanary
	ReasonPaused           = apps.ReasonPaused

	ReasonAgentGone    = core.ReasonAgentGone
	ReasonDisconnected = core.ReasonDisconnected
	ReasonNodeLost     = core.ReasonNodeLost
	ReasonLeaseHeld    = core.ReasonLeaseHeld
	ReasonLeaseLost    = core.ReasonLeaseLost

	ReasonStartError   = core.ReasonStartError
	ReasonProbeFailing = core.ReasonProbeFailing

	ReasonDrain    = core.ReasonDrain
	ReasonShutdown = core.ReasonShutdown
	ReasonFailing  = core.ReasonFailing

	NodeDiskReadOnly   = core.NodeDiskReadOnly
	NodeDiskFailing    = core.NodeDiskFailing
	NodeDiskSlow       = core.NodeDiskSlow
	NodeRuntimeFailing = core.NodeRuntimeFailing
)

// alphabet omits vowels and easily confused characters so that generated names never form words.
const alphabet = "bcdfghjklmnpqrstvwxz2456789"

func encodeSuffix(n uint64, length int) string {
	out := make([]byte, length)
	for i := range out {
		out[length-1-i] = alphabet[n%uint64(len(alphabet))]
		n /= uint64(len(alphabet))
	}
	return string(out)
}

// TemplateHash returns a ten-character hash of a template, without its pod-template-hash label and
// its ignored fields.
func TemplateHash(template *corev1.PodTemplateSpec) string {
	t := *template
	if _, ok := t.Labels[LabelTemplateHash]; ok {
		t.Labels = make(map[string]string, len(template.Labels))
		for k, v := range template.Labels {
			if k != LabelTemplateHash {
				t.Labels[k] = v
			}
		}
		if len(t.Labels) == 0 {
			t.Labels = nil
		}
	}
	t.Spec = podspec.WithoutHostPorts(t.Spec)
	podspec.ClearIgnored(&t.ObjectMeta, &t.Spec)
	body, err := json.Marshal(&t)
	if err != nil {
		panic(fmt.Sprintf("marshal Pod template: %v", err)) // unreachable: it was decoded from JSON
	}
	h := fnv.New64a()
	_, _ = h.Write(body) // never fails
	return encodeSuffix(h.Sum64(), 10)
}

// RevisionName returns the name of a Deployment's Revision with this hash.
func RevisionName(deployment, hash string) string { return deployment + "-" + hash }

// DeploymentOf returns the name of the Deployment that a Pod belongs to, or "". It works even after
// the Deployment and its Revisions are deleted.
func DeploymentOf(pod *corev1.Pod) string {
	hash := pod.Labels[LabelTemplateHash]
	for _, owner := range pod.OwnerReferences {
		if name, ok := strings.CutSuffix(owner.Name, "-"+hash); ok && hash != "" && owner.Kind == KindRevision && kind.InGroup(&owner, Group) {
			return name
		}
	}
	return ""
}

// PodName returns a name for a new Pod of owner, with a five-character suffix derived from random.
func PodName(owner string, random uint64) string {
	return owner + "-" + encodeSuffix(random, 5)
}

// ImageName returns the object name of the Image with the given reference. References contain
// characters that are not valid in names.
func ImageName(reference string) string {
	h := fnv.New64a()
	_, _ = h.Write([]byte(reference))
	var b strings.Builder
	for _, r := range strings.ToLower(reference) {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' {
			b.WriteRune(r)
		} else if b.Len() > 0 && !strings.HasSuffix(b.String(), "-") {
			b.WriteByte('-')
		}
		if b.Len() >= 200 {
			break
		}
	}
	return strings.TrimPrefix(strings.TrimSuffix(b.String(), "-")+"-"+encodeSuffix(h.Sum64(), 10), "-")
}

// ControllerRef returns the owner reference for objects that owner controls.
func ControllerRef(owner Object) metav1.OwnerReference {
	k := KindOf(owner)
	isTrue := true
	return metav1.OwnerReference{
		APIVersion: k.APIVersion, Kind: k.TypeName, Name: owner.GetName(), UID: owner.GetUID(),
		Controller: &isTrue, BlockOwnerDeletion: &isTrue,
	}
}

// ValidName checks that name is a valid node name. The name is also used as the node's host name
// and as the common name of its certificate.
func ValidName(name string) error {
	if problems := validation.IsDNS1123Subdomain(name); len(problems) > 0 {
		return fmt.Errorf("name %q: %s", name, problems[0])
	}
	if len(name) > 63 {
		return fmt.Errorf("name %q: %s", name, validation.MaxLenError(63))
	}
	return nil
}

// IsClusterAnnotation reports whether the cluster manages an annotation. Such annotations appear in
// manifests that were exported from a cluster, and are ignored there.
func IsClusterAnnotation(key string) bool {
	switch key {
	case AnnotationApplied, AnnotationAppliedBy, AnnotationRevision, AnnotationRollbackTarget, AnnotationPromoted, AnnotationKey, AnnotationAdvertise, AnnotationTunnelKey, AnnotationDrain, core.AnnotationVolumes, storage.AnnotationVolumeNew, storage.AnnotationKeptUntil,
		storage.AnnotationVolumeUnused, storage.AnnotationVolumeDiscarded, storage.AnnotationVolumeReplaced, storage.AnnotationVolumeGeneration, storage.AnnotationVolumeMirrored, storage.AnnotationVolumeThin, storage.AnnotationVolumeDeviceSize, storage.AnnotationVolumeNotMirrored, batch.AnnotationRecord, quota.AnnotationLimits, networking.AnnotationPodAddresses,
		apps.AnnotationOperated, apps.AnnotationKubernetesRollout, core.AnnotationNextImages, networking.AnnotationUserDefined, AnnotationSubmitted, core.AnnotationUnused, core.AnnotationFirstAccount, core.AnnotationLaterAccount, rbac.AnnotationActive, podsecurity.AnnotationActive, AnnotationBuiltin, podspec.AnnotationTokenMounted, ingress.AnnotationClaims, autoscaling.AnnotationAsleep, autoscaling.AnnotationOnDemand:
		return true
	case networking.AnnotationPodPorts, core.AnnotationCopyOf, core.AnnotationExpires, discovery.AnnotationListed:
		return true
	}
	return IsHistoryAnnotation(key)
}
