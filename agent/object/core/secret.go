package core

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// SecretKind describes Secrets.
func SecretKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Secret", APIVersion: "v1", Namespaced: true, Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing, Without: "Selectable Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: secretRules,
	}, kind.Parts[corev1.Secret]{Columns: secretColumns, Default: defaultSecret, Validate: validateSecret, Immutable: immutableSecret})
}

var secretRules = []schema.Rule{schema.Accept("data", "stringData", "immutable", "type")}

// defaultSecret merges stringData into data, as Kubernetes does on write.
func defaultSecret(s *corev1.Secret) {
	if s.Type == "" {
		s.Type = corev1.SecretTypeOpaque
	}
	if len(s.StringData) > 0 {
		s.Data = maps.Clone(s.Data)
		if s.Data == nil {
			s.Data = map[string][]byte{}
		}
		for k, v := range s.StringData {
			s.Data[k] = []byte(v)
		}
	}
	s.StringData = nil
	s.Data = WithoutNullValues(s.Data)
}

// WithoutNullValues returns data with empty values in place of nil ones, which JSON would encode as
// null. It does not modify data.
func WithoutNullValues(data map[string][]byte) map[string][]byte {
	var out map[string][]byte
	for key, value := range data {
		if value != nil {
			continue
		}
		if out == nil {
			out = maps.Clone(data)
		}
		out[key] = []byte{}
	}
	if out == nil {
		return data
	}
	return out
}

// secretKeys lists the required keys of each Secret type. A Secret needs at least one key from each
// inner list.
var secretKeys = map[corev1.SecretType][][]string{
	corev1.SecretTypeDockerConfigJson: {{corev1.DockerConfigJsonKey}},
	corev1.SecretTypeDockercfg:        {{corev1.DockerConfigKey}},
	corev1.SecretTypeTLS:              {{corev1.TLSCertKey}, {corev1.TLSPrivateKeyKey}},
	corev1.SecretTypeBasicAuth:        {{corev1.BasicAuthUsernameKey, corev1.BasicAuthPasswordKey}},
	corev1.SecretTypeSSHAuth:          {{corev1.SSHAuthPrivateKey}},
}

// validateSecret validates a Secret with plaintext values. Its messages never include the values.
func validateSecret(p *schema.Problems, s *corev1.Secret) {
	var size dataSize
	for _, k := range slices.Sorted(maps.Keys(s.Data)) {
		validateDataKey(p, "data", k)
		size.add(k, len(s.Data[k]))
	}
	if s.Type == "helm.sh/release.v1" {
		size.validate(p, "Helm stores the release here, including all files in the chart's directory; exclude the ones that it does not need in .helmignore")
	} else {
		size.validate(p, splitHint)
	}
	switch {
	case s.Type == corev1.SecretTypeServiceAccountToken && s.Annotations[corev1.ServiceAccountNameKey] == "":
		p.Hint(schema.Keyed("metadata.annotations", corev1.ServiceAccountNameKey), "set it to the name of the token's ServiceAccount", "is required")
	case s.Type == corev1.SecretTypeServiceAccountToken:
	case s.Type != corev1.SecretTypeOpaque && strings.HasPrefix(string(s.Type), "kubernetes.io/") && secretKeys[s.Type] == nil:
		if near := nearestType(string(s.Type)); near != "" {
			p.Add("type", "%q: unknown Kubernetes Secret type; did you mean %s?", schema.Clip(string(s.Type)), near)
		}
	case len(s.Type) > 253:
		p.Add("type", "must be at most 253 characters")
	}
	for _, keys := range secretKeys[s.Type] {
		if !slices.ContainsFunc(keys, func(k string) bool { _, ok := s.Data[k]; return ok }) {
			p.Add("data", "a Secret of type %s requires the key %s", s.Type, strings.Join(keys, " or "))
		}
	}
	for _, k := range []string{corev1.DockerConfigJsonKey, corev1.DockerConfigKey} {
		if body, ok := s.Data[k]; ok && secretKeys[s.Type] != nil && secretKeys[s.Type][0][0] == k {
			var doc map[string]json.RawMessage
			if json.Unmarshal(body, &doc) != nil {
				p.Add(schema.Keyed("data", k), "must be a JSON object in Docker's config format")
			}
		}
	}
}

// nearestType returns the known type that word appears to be a misspelling of, or "". Other types,
// such as kubernetes.io/rbd, belong to legacy software and have no required keys.
func nearestType(word string) string {
	const prefix = "kubernetes.io/"
	var known []string
	for t := range secretKeys {
		known = append(known, strings.TrimPrefix(string(t), prefix))
	}
	slices.Sort(known)
	if near := schema.NearestName(strings.TrimPrefix(word, prefix), known); near != "" {
		return prefix + near
	}
	return ""
}

func immutableSecret(next, old *corev1.Secret, p *schema.Problems) {
	immutableData(p, old.Immutable, next.Immutable, schema.SameJSON(next.Data, old.Data))
	if next.Type != old.Type {
		p.Hint("type", "delete the Secret and apply it again, or use a different name", "cannot be changed")
	}
}

var secretColumns = []kind.ColumnOf[corev1.Secret]{
	kind.NameColumn[corev1.Secret](),
	{Name: "Type", Cell: func(s *corev1.Secret, _ *kind.TableOptions) string { return string(s.Type) }},
	{Name: "Data", Type: kind.Integer, Cell: func(s *corev1.Secret, _ *kind.TableOptions) string { return kind.Itoa(int32(len(s.Data))) }},
	kind.AgeColumn[corev1.Secret](),
}
