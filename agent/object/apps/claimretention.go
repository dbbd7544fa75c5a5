package apps

import (
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object/schema"
)

var retentionRules = schema.Within("spec.persistentVolumeClaimRetentionPolicy", []schema.Rule{schema.Accept("whenDeleted", "whenScaled")})

func validateRetention(p *schema.Problems, s *appsv1.StatefulSet) {
	policy := s.Spec.PersistentVolumeClaimRetentionPolicy
	if policy == nil {
		return
	}
	for _, field := range []struct {
		path  string
		value appsv1.PersistentVolumeClaimRetentionPolicyType
	}{{"whenDeleted", policy.WhenDeleted}, {"whenScaled", policy.WhenScaled}} {
		switch field.value {
		case "", appsv1.RetainPersistentVolumeClaimRetentionPolicyType, appsv1.DeletePersistentVolumeClaimRetentionPolicyType:
		default:
			p.Add("spec.persistentVolumeClaimRetentionPolicy."+field.path, "%q: must be Retain or Delete", schema.Clip(string(field.value)))
		}
	}
}

// DeletesClaims reports whether a StatefulSet's claims are deleted with it.
func DeletesClaims(s *appsv1.StatefulSet) bool {
	policy := s.Spec.PersistentVolumeClaimRetentionPolicy
	return policy != nil && policy.WhenDeleted == appsv1.DeletePersistentVolumeClaimRetentionPolicyType
}

// OrdinalOfClaim returns the ordinal of the Pod that a claim belongs to. ok is false if the name
// does not match one of the StatefulSet's claim templates.
func OrdinalOfClaim(s *appsv1.StatefulSet, claim string) (ordinal int, ok bool) {
	for i := range s.Spec.VolumeClaimTemplates {
		text, matched := strings.CutPrefix(claim, ClaimName(s.Spec.VolumeClaimTemplates[i].Name, s.Name)+"-")
		if n, err := strconv.Atoi(text); matched && err == nil && n >= 0 && strconv.Itoa(n) == text {
			return n, true
		}
	}
	return 0, false
}
