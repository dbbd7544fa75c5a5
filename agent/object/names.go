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
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/storage"
)

// DefaultNamespace is where objects are that name none. It always exists.
const DefaultNamespace = "default"

// Labels and annotations of any object.
const (
	LabelCopy = "skein.dev/copy" // "true" on the ConfigMaps and Secrets that Revisions keep

	AnnotationApplied = "skein.dev/applied" // which keys the last manifest named, see Update
	annotationPrefix  = "skein.dev/"
)

// Labels and annotations of kinds, see packages core and apps.
const (
	LabelHostname          = corev1.LabelHostname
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

// Conditions, and reasons of conditions, see packages core and apps.
const (
	ReasonComplete    = apps.ReasonComplete
	ReasonTooSlow     = apps.ReasonTooSlow
	ReasonRevFailed   = apps.ReasonRevFailed
	ReasonRollingBack = apps.ReasonRollingBack
	ReasonRolledBack  = apps.ReasonRolledBack
	ReasonCanary      = apps.ReasonCanary
	ReasonPaused      = apps.ReasonPaused

	ReasonAgentGone = core.ReasonAgentGone
	ReasonApart     = core.ReasonApart
	ReasonNodeLost  = core.ReasonNodeLost
	ReasonLeaseHeld = core.ReasonLeaseHeld
	ReasonLeaseLost = core.ReasonLeaseLost
	ReasonSuspect   = core.ReasonSuspect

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

// alphabet has no vowels and nothing that looks like something else, so chance
// writes no words.
const alphabet = "bcdfghjklmnpqrstvwxz2456789"

func spell(n uint64, letters int) string {
	out := make([]byte, letters)
	for i := range out {
		out[letters-1-i] = alphabet[n%uint64(len(alphabet))]
		n /= uint64(len(alphabet))
	}
	return string(out)
}

// TemplateHash names a template: equal templates have equal hashes, whatever
// their label pod-template-hash says. It has ten letters.
func TemplateHash(template *corev1.PodTemplateSpec) string {
	t := *template
	if _, there := t.Labels[LabelTemplateHash]; there {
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
	body, err := json.Marshal(&t)
	if err != nil {
		panic(fmt.Sprintf("a template that cannot be written as JSON: %v", err)) // it was read from JSON
	}
	h := fnv.New64a()
	_, _ = h.Write(body) // never fails
	return spell(h.Sum64(), 10)
}

// RevisionName returns the name of a Deployment's Revision with this hash.
func RevisionName(deployment, hash string) string { return deployment + "-" + hash }

// DeploymentOf returns the name of the Deployment that a Pod was made for, "" if for none. It
// also answers once the Deployment and its Revisions are gone.
func DeploymentOf(pod *corev1.Pod) string {
	hash := pod.Labels[LabelTemplateHash]
	for _, owner := range pod.OwnerReferences {
		if name, ok := strings.CutSuffix(owner.Name, "-"+hash); ok && hash != "" && owner.Kind == KindRevision {
			return name
		}
	}
	return ""
}

// PodName returns a name for a new Pod of owner, with five letters made of
// random.
func PodName(owner string, random uint64) string {
	return owner + "-" + spell(random, 5)
}

// ImageName returns the name of the Image with this reference, which itself has
// characters that names may not have.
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
	return strings.TrimPrefix(strings.TrimSuffix(b.String(), "-")+"-"+spell(h.Sum64(), 10), "-")
}

// Controls returns the reference by which owner's controlled objects name it.
func Controls(owner Object) metav1.OwnerReference {
	k := KindOf(owner)
	yes := true
	return metav1.OwnerReference{
		APIVersion: k.APIVersion, Kind: k.Name, Name: owner.GetName(), UID: owner.GetUID(),
		Controller: &yes, BlockOwnerDeletion: &yes,
	}
}

// ValidName says why name cannot be that of a machine, which is also its host
// name and the common name of its certificate.
func ValidName(name string) error {
	if problems := validation.IsDNS1123Subdomain(name); len(problems) > 0 {
		return fmt.Errorf("name %q: %s", name, problems[0])
	}
	if len(name) > 63 {
		return fmt.Errorf("name %q: %s", name, validation.MaxLenError(63))
	}
	return nil
}

// IsClusterAnnotation reports whether an annotation is written by the cluster: in a
// manifest it is left over from reading an object, and without effect.
func IsClusterAnnotation(key string) bool {
	switch key {
	case AnnotationApplied, AnnotationRevision, AnnotationRollbackTarget, AnnotationPromoted, AnnotationKey, AnnotationAdvertise, AnnotationTunnelKey, AnnotationDrain, core.AnnotationVolumes, storage.AnnotationVolumeNew, storage.AnnotationKeptUntil, storage.AnnotationDeletedVolumes,
		storage.AnnotationVolumeUnused, storage.AnnotationVolumeDiscarded, storage.AnnotationNodeVolumes, storage.AnnotationVolumeGeneration, storage.AnnotationVolumeCopies, storage.AnnotationVolumeMove, batch.AnnotationRecord, quota.AnnotationLimits, networking.AnnotationPodAddresses:
		return true
	}
	return IsHistoryAnnotation(key)
}
